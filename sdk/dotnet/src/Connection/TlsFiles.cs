using System.Diagnostics.CodeAnalysis;
using System.Net.Security;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;

namespace Confman;

/// <summary>The TLS options from PEM files, which may be replaced at any time.</summary>
internal sealed class TlsFiles(string? caFile, string? certFile, string? keyFile, bool isInsecure)
{
    private readonly Lock _lock = new();
    private string? _caText;
    private (string Cert, string Key) _pairText;
    private X509ChainPolicy? _policy;
    private SslStreamCertificateContext? _certificate;
    private SslClientAuthenticationOptions? _options;

    /// <summary>Returns null if no TLS option is set.</summary>
    public static TlsFiles? Create(string? ca, string? cert, string? key, bool isInsecure)
    {
        if (cert is null != key is null)
        {
            throw new ConfmanException("set both CONFMAN_CERT and CONFMAN_KEY, or neither");
        }
        if (ca is null && cert is null && !isInsecure)
        {
            return null;
        }
        var files = new TlsFiles(ca, cert, key, isInsecure);
        files.LoadAuthorities();
        files.LoadPair();
        return files;
    }

    /// <summary>Returns the same object until the files have changed and are usable.</summary>
    [SuppressMessage("Security", "CA5359", Justification = "The user has asked for it.")]
    public SslClientAuthenticationOptions Current()
    {
        lock (_lock)
        {
            // The contents are compared, because Kubernetes swaps a link that leads to the files.
            foreach (var load in new[] { LoadAuthorities, LoadPair })
            {
                try
                {
                    load();
                }
                catch (ConfmanException)
                {
                    // The files are being replaced, so the previous ones stay in use.
                }
            }
            return _options ??= new SslClientAuthenticationOptions
            {
                CertificateChainPolicy = _policy,
                ClientCertificateContext = _certificate,
                RemoteCertificateValidationCallback = isInsecure ? (_, _, _, _) => true : null,
            };
        }
    }

    private static X509Certificate2Collection Parse(string text, string path)
    {
        var certificates = new X509Certificate2Collection();
        try
        {
            certificates.ImportFromPem(text);
        }
        catch (CryptographicException)
        {
            certificates.Clear();
        }
        return certificates.Count > 0
            && certificates.Count == text.AsSpan().Count("-----BEGIN CERTIFICATE-----")
            ? certificates : throw new ConfmanException($"{path} must contain PEM certificates");
    }

    private void LoadAuthorities()
    {
        if (caFile is null || (Settings.ReadFile(caFile, "the CA certificates") is var text
            && text == _caText))
        {
            return;
        }
        var policy = new X509ChainPolicy
        {
            TrustMode = X509ChainTrustMode.CustomRootTrust,
            RevocationMode = X509RevocationMode.NoCheck,
            DisableCertificateDownloads = true,
        };
        policy.CustomTrustStore.AddRange(Parse(text, caFile));
        (_caText, _policy, _options) = (text, policy, null);
    }

    private void LoadPair()
    {
        if (certFile is null || keyFile is null)
        {
            return;
        }
        var text = (Cert: Settings.ReadFile(certFile, "the certificate"),
            Key: Settings.ReadFile(keyFile, "the certificate's key"));
        if (text == _pairText)
        {
            return;
        }
        try
        {
            var chain = Parse(text.Cert, certFile);
            var leaf = X509Certificate2.CreateFromPem(text.Cert, text.Key);
            if (OperatingSystem.IsWindows())
            {
                // Windows cannot use a key that exists only in memory for TLS.
                leaf = X509CertificateLoader.LoadPkcs12(leaf.Export(X509ContentType.Pkcs12), null);
            }
            _certificate = SslStreamCertificateContext.Create(leaf, chain, offline: true);
            (_pairText, _options) = (text, null);
        }
        catch (Exception e) when (e is CryptographicException or ArgumentException)
        {
            throw new ConfmanException(
                $"cannot load certificate {certFile} with key {keyFile}: {e.Message}", e);
        }
    }
}
