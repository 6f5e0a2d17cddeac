using System.Runtime.ExceptionServices;
using System.Text.RegularExpressions;

namespace Confman;

/// <summary>
/// .NET's binder silently leaves out an item of a list or dictionary that it cannot convert. Its
/// only option against that also refuses unknown keys, so this class watches what it catches.
/// </summary>
internal static partial class StrictBinding
{
    /// <summary>Throws if the binder could not convert one of the configs.</summary>
    public static T Run<T>(ConfigSet configs, Func<T> bind)
    {
        int thread = Environment.CurrentManagedThreadId;
        Exception? skipped = null;
        void Notice(object? sender, FirstChanceExceptionEventArgs thrown)
        {
            if (Environment.CurrentManagedThreadId == thread
                && thrown.Exception is InvalidOperationException e
                && FailedKey().Match(e.Message) is { Success: true } match
                && configs.TryGet(match.Groups[1].Value, out _))
            {
                skipped ??= e;
            }
        }

        AppDomain.CurrentDomain.FirstChanceException += Notice;
        try
        {
            var result = bind();
            return skipped is null ? result : throw skipped;
        }
        finally
        {
            AppDomain.CurrentDomain.FirstChanceException -= Notice;
        }
    }

    [GeneratedRegex("^Failed to convert .* at '(.*)' to type ", RegexOptions.Singleline)]
    private static partial Regex FailedKey();
}
