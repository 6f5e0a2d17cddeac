import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.Confman;
import io.confman.ConfmanException;
import io.confman.Default;
import io.confman.Instance;
import io.confman.LiveConfig;
import io.confman.Options;
import io.confman.RestartNeeded;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The driver of the scenario suite; tests/lib/sdk.py describes its commands and events. */
public final class Driver {
    private static final PrintStream OUT =
            new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private static final String PREFIX = System.getenv().getOrDefault("DRIVER_PREFIX", "app/");
    private static final Options OPTIONS = Options.fromEnvironment().onError(Driver::printError);

    private final List<Confman> clients = new ArrayList<>(List.of(new Confman(OPTIONS)));
    private final Confman confman = clients.get(0);
    private final LiveConfig<Settings> config = confman.load(PREFIX, Settings.class)
            .subscribe(Driver::apply);

    record Db(@Default("") String url, @Default("") String password) { }

    record Settings(int timeout, @Default("") String name, Db db) {
        Settings {
            if (timeout <= 0) {
                throw new IllegalArgumentException("timeout must be above 0");
            }
        }
    }

    public static void main(String[] args) throws IOException {
        Driver driver;
        try {
            driver = new Driver();
        } catch (ConfmanException e) {
            OUT.println(event("fatal").put("message", e.getMessage()));
            System.exit(1);
            return;
        }
        BufferedReader input =
                new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                driver.run(line.split(" "));
            } catch (ConfmanException e) {
                printError(e);
            }
        }
        driver.clients.forEach(Confman::close);
        System.exit(0);
    }

    private void run(String[] words) {
        switch (words[0]) {
            case "get" -> print("current", config.get());
            case "register" -> {
                confman.register(words[1], new Instance(words[2], Integer.parseInt(words[3])),
                        Duration.ofSeconds(Long.parseLong(words[4])));
                OUT.println(event("registered"));
            }
            case "background" -> {
                confman.registerInBackground(words[1],
                        new Instance(words[2], Integer.parseInt(words[3])),
                        Duration.ofSeconds(Long.parseLong(words[4])));
                OUT.println(event("registering"));
            }
            case "watch" -> confman.service(words[1]).subscribe(instances -> {
                ObjectNode event = event("instances");
                instances.stream().map(Instance::address).sorted()
                        .forEach(event.putArray("addresses")::add);
                OUT.println(event);
            });
            case "pick" -> OUT.println(
                    event("picked").put("address", confman.service(words[1]).pick().address()));
            case "bench" -> bench();
            case "clients" -> openClients(Integer.parseInt(words[1]));
            default -> OUT.println(event("error").put("message", "unknown command " + words[0]));
        }
    }

    private void bench() {
        int reads = 20_000_000;
        sumTimeouts(reads); // lets the JIT compiler run
        long start = System.nanoTime();
        long sum = sumTimeouts(reads);
        double nanos = (double) (System.nanoTime() - start) / reads;
        OUT.println(event("bench").put("ns", nanos).put("sum", sum));
    }

    private long sumTimeouts(int reads) {
        long sum = 0;
        for (int i = 0; i < reads; i++) {
            sum += config.get().timeout();
        }
        return sum;
    }

    private void openClients(int count) {
        Map<Integer, List<Long>> arrivals = new HashMap<>();
        for (int i = 0; i < count; i++) {
            Confman client = new Confman(OPTIONS.instance("client-" + clients.size()));
            clients.add(client);
            client.load(PREFIX, Settings.class)
                    .subscribe(settings -> arrive(arrivals, count, settings.timeout()));
        }
        OUT.println(event("opened"));
    }

    private static void arrive(Map<Integer, List<Long>> arrivals, int count, int timeout) {
        long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
        synchronized (arrivals) {
            List<Long> times = arrivals.computeIfAbsent(timeout, key -> new ArrayList<>());
            times.add(now);
            if (times.size() == count) {
                ObjectNode event = event("all").put("timeout", timeout);
                arrivals.remove(timeout).forEach(event.putArray("at_us")::add);
                OUT.println(event);
            }
        }
    }

    private static void apply(Settings settings) {
        if (settings.name().equals("restart")) {
            throw new RestartNeeded();
        }
        print("config", settings);
    }

    private static void print(String name, Settings settings) {
        OUT.println(event(name).put("timeout", settings.timeout()).put("name", settings.name())
                .put("url", settings.db().url()).put("password", settings.db().password()));
    }

    private static void printError(ConfmanException error) {
        OUT.println(event("error").put("message", error.getMessage()));
    }

    private static ObjectNode event(String name) {
        return JsonNodeFactory.instance.objectNode().put("event", name);
    }
}
