using Confman;

await using var client = new ConfmanClient();
var flags = await client.GetFlagsAsync();
var user = new Dictionary<string, object?> { ["targetingKey"] = "user-7" };
bool isOn = flags.IsEnabled("new-checkout", user);
Console.WriteLine(isOn ? "new-checkout true" : "new-checkout false");
