using System.Buffers.Text;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;

namespace Confman.Tests;

internal static class CredentialsTests
{
    public static async Task TokenIsAskedForAtHalfOfItsLife()
    {
        var clock = new ManualClock();
        string Jwt(int seconds) => "h." + Base64Url.EncodeToString(Encoding.UTF8.GetBytes(
            Json.Write(new { exp = clock.Now.ToUnixTimeSeconds() + seconds }))) + ".s";
        string? token = Jwt(3600);
        int calls = 0;
        var credentials = new RenewedToken(null, _ =>
        {
            calls++;
            return new(token ?? throw new IOException("the issuer is down"));
        }, clock);
        async Task After(int seconds, int expectedCalls)
        {
            clock.Advance(seconds);
            await credentials.GetHeaderAsync(default);
            await Until(() => credentials.UntilRenewal > TimeSpan.Zero);
            Equal(calls, expectedCalls);
        }
        await After(0, 1);
        await After(1799, 1);
        await After(1, 2);
        await After(9, 2);
        await After(1, 3); // The source still gives the old token.
        (string? old, token) = (token, null);
        await After(10, 4);
        Equal(await credentials.GetHeaderAsync(default), "Bearer " + old);
        clock.Advance(1800);
        await Throws<ConfmanException>(
            () => credentials.GetHeaderAsync(default).AsTask(), "the issuer is down");
        token = "opaque";
        await After(0, 6);
        await After(59, 6);
        await After(1, 7);
    }

    public static async Task RefusedRequestIsRepeatedOnlyWithAnotherToken()
    {
        using var server = new ScriptedServer();
        string path = server.PathOf("token");
        await File.WriteAllTextAsync(path, "old\r\n", Encoding.Unicode);
        await Throws<ConfmanException>(
            () => server.Connect(options => options.TokenFile = path), "is not UTF-8");
        await File.WriteAllTextAsync(path, "old\r\n", Encoding.UTF8);
        await using var client = server.Connect(options => options.TokenFile = path);
        server.Script = _ => server.Requests.Last().Header == "Bearer old" ? (401, new { }) : null;
        await Throws<ConfmanDeniedException>(() => client.PutAsync("a", 1));
        Equal(server.Requests.Count, 1);
        await File.WriteAllTextAsync(path, "new");
        await client.PutAsync("a", 1);
        Equal((server.Requests.Count, server.Requests.Last().Header), (3, "Bearer new"));
    }

    public static async Task WrongPasswordIsThrottledUntilItsFileChanges()
    {
        using var server = new ScriptedServer { Script = _ => (401, new { code = "auth_failed" }) };
        string path = server.PathOf("password");
        await File.WriteAllTextAsync(path, "wrong\n");
        await using var client = server.Connect(o => (o.User, o.PasswordFile) = ("ann", path));
        async Task Attempt(int requests)
        {
            for (int i = 0; i < 5; i++)
            {
                await Throws<ConfmanDeniedException>(() => client.GetAsync("a"));
            }
            Equal(server.Requests.Count, requests);
        }
        await Attempt(3);
        server.Clock.Advance(10);
        await Attempt(4);
        await File.WriteAllTextAsync(path, "other\n");
        await Attempt(7);
    }

    public static void UnusableCertificateFilesKeepThePreviousOnes()
    {
        using var server = new ScriptedServer();
        string cert = server.PathOf("cert"), key = server.PathOf("key");
        static (string Cert, string Key) Issue(string name)
        {
            using var key = ECDsa.Create(ECCurve.NamedCurves.nistP256);
            using var cert = new CertificateRequest("CN=" + name, key, HashAlgorithmName.SHA256)
                .CreateSelfSigned(DateTimeOffset.UtcNow, DateTimeOffset.UtcNow.AddDays(1));
            return (cert.ExportCertificatePem(), key.ExportPkcs8PrivateKeyPem());
        }
        var (first, second) = (Issue("first"), Issue("second"));
        File.WriteAllText(cert, first.Cert);
        File.WriteAllText(key, first.Key);
        var files = TlsFiles.Create(null, cert, key, false)!;
        var before = files.Current();
        foreach (string text in new[] { "", second.Cert[..100], second.Cert })
        {
            File.WriteAllText(cert, text);
            Equal(files.Current(), before);
        }
        File.WriteAllText(key, second.Key);
        Equal(files.Current().ClientCertificateContext!.TargetCertificate.Subject, "CN=second");
    }
}
