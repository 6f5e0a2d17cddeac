using System.Globalization;
using System.Reflection;

// Runs each public static method of the classes named *Tests. Arguments select by name.
// No result may depend on the culture, so the tests run in one that writes 1,5 for 1.5.
var culture = (CultureInfo)CultureInfo.InvariantCulture.Clone();
culture.NumberFormat.NumberDecimalSeparator = ",";
culture.NumberFormat.NumberGroupSeparator = ".";
culture.NumberFormat.NegativeSign = "\u2212";
CultureInfo.DefaultThreadCurrentCulture = CultureInfo.CurrentCulture = culture;

int passed = 0, failed = 0;
foreach (var test in Assembly.GetExecutingAssembly().GetTypes()
    .Where(type => type.Name.EndsWith("Tests", StringComparison.Ordinal))
    .SelectMany(type => type.GetMethods(BindingFlags.Public | BindingFlags.Static)))
{
    string name = $"{test.DeclaringType!.Name}.{test.Name}";
    if (args.Length > 0 && !args.Any(name.Contains))
    {
        continue;
    }
    try
    {
        // The limit only ends a test that would hang.
        await Task.Run(() => test.Invoke(null, null) as Task ?? Task.CompletedTask)
            .WaitAsync(TimeSpan.FromMinutes(2));
        passed++;
    }
    catch (Exception e)
    {
        Console.WriteLine($"FAIL {name}: {e}");
        failed++;
    }
}
Console.WriteLine($"{passed} passed, {failed} failed");
return failed == 0 && passed > 0 ? 0 : 1;
