using Microsoft.Extensions.Diagnostics.HealthChecks;

namespace Confman;

/// <summary>An application keeps its last values, so an outage only degrades it.</summary>
internal sealed class ConfmanHealthCheck(ConfmanClient client) : IHealthCheck
{
    public Task<HealthCheckResult> CheckHealthAsync(
        HealthCheckContext context, CancellationToken cancellationToken = default)
    {
        var subscriptions = client.Parts<Subscription>();
        string problems = string.Join("; ", subscriptions.SelectMany(subscription =>
            subscription.Problem is { } problem ? [$"{subscription.Subject}: {problem}"]
            : Array.Empty<string>()));
        return Task.FromResult(problems == "" ? HealthCheckResult.Healthy()
            : subscriptions.Any(subscription => subscription is ConfigFeed { IsStale: true })
                ? new(context.Registration.FailureStatus, problems)
                : HealthCheckResult.Degraded(problems));
    }
}
