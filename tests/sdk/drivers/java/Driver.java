import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confman.Balancing;
import io.confman.Change;
import io.confman.Config;
import io.confman.ConflictException;
import io.confman.Confman;
import io.confman.ConfmanException;
import io.confman.Default;
import io.confman.Evaluation;
import io.confman.FencedLock;
import io.confman.Flags;
import io.confman.Instance;
import io.confman.Leader;
import io.confman.LiveConfig;
import io.confman.Options;
import io.confman.RestartNeeded;
import io.confman.Service;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;

/** The driver of the scenario suite; tests/lib/sdk.py describes its commands and events. */
public final class Driver {
    private static final PrintStream OUT =
            new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private static final String PREFIX = System.getenv().getOrDefault("DRIVER_PREFIX", "app/");
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Options OPTIONS = options();

    private final List<Confman> clients = new ArrayList<>(List.of(new Confman(OPTIONS)));
    private final Confman confman = clients.get(0);
    private final LiveConfig<Settings> config = load(confman).subscribe(Driver::apply);
    private final Map<String, Service> balanced = new HashMap<>();
    private final Map<String, FencedLock> locks = new HashMap<>();
    private Flags flags;
    private int hooked;

    record Db(@Default("") String url, @Default("") String password) { }

    record Settings(int timeout, @Default("") String name, Db db) {
        Settings {
            if (timeout <= 0) {
                throw new IllegalArgumentException("timeout must be above 0");
            }
        }
    }

    private static Options options() {
        Options options = Options.fromEnvironment().onError(Driver::printError);
        String file = System.getenv("DRIVER_TOKEN_CALLBACK");
        return file == null ? options
                : options.tokenCallback(() -> Files.readString(Path.of(file)));
    }

    private static LiveConfig<Settings> load(Confman client) {
        return PREFIX.equals("-") ? client.load(Settings.class)
                : client.load(PREFIX, Settings.class);
    }

    public static void main(String[] args) throws IOException, InterruptedException {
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
                driver.run(line);
            } catch (ConflictException e) {
                OUT.println(event("conflict"));
            } catch (ConfmanException e) {
                printError(e);
            }
        }
        driver.clients.forEach(Confman::close);
        System.exit(0);
    }

    private void run(String line) throws IOException, InterruptedException {
        String[] words = line.split(" ");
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
            case "watch" -> service(words[1]).subscribe(Driver::printInstances);
            case "balance" -> balanced.put(words[1], confman.service(words[1],
                    Balancing.weighted().zone(words[2].equals("-") ? "" : words[2]))
                    .subscribe(Driver::printInstances));
            case "pick" -> OUT.println(
                    event("picked").put("address", service(words[1]).pick().address()));
            case "picks" -> printPicks(service(words[1]), Integer.parseInt(words[2]));
            case "failing" -> {
                service(words[1]).instances().stream().filter(i -> i.address().equals(words[2]))
                        .forEach(service(words[1])::reportFailure);
                OUT.println(event("reported"));
            }
            case "evaluate", "track" -> useFlags(line);
            case "read" -> {
                Optional<Config> found = confman.get(words[1]);
                OUT.println(event("read").put("version", found.map(Config::version).orElse(null))
                        .<JsonNode>set("value", found.map(Config::value).orElse(null)));
            }
            case "put", "delete", "transact" -> write(words[0], line.split(" ", 2)[1]);
            case "lock", "try_lock", "campaign" -> lock(words);
            case "held" -> OUT.println(event("held").put("held", locks.get(words[1]).isHeld()));
            case "release" -> {
                locks.get(words[1]).close();
                OUT.println(event("released"));
            }
            case "leader" -> printLeader(confman.leader(words[1]));
            case "observe" -> confman.observeLeader(words[1], Driver::printLeader);
            case "bench" -> bench();
            case "clients" -> openClients(Integer.parseInt(words[1]));
            default -> OUT.println(event("error").put("message", "unknown command " + words[0]));
        }
    }

    private void lock(String[] words) throws InterruptedException {
        Duration ttl = Duration.ofSeconds(Long.parseLong(words[2]));
        FencedLock lock = switch (words[0]) {
            case "lock" -> confman.lock(words[1], ttl);
            case "campaign" -> confman.campaign(words[1], words[3], ttl);
            default -> confman.tryLock(words[1], Duration.ZERO, ttl).orElse(null);
        };
        if (lock == null) {
            OUT.println(event("busy"));
            return;
        }
        locks.put(words[1], lock);
        OUT.println(event("locked").put("token", lock.token()).put("fence", lock.fence()));
        lock.onLost(() -> OUT.println(event("lost").put("token", lock.token())));
    }

    private static void printLeader(Optional<Leader> leader) {
        OUT.println(event("leader").put("value", leader.map(Leader::value).orElse(null))
                .put("token", leader.map(Leader::token).orElse(null)));
    }

    private Service service(String name) {
        return balanced.containsKey(name) ? balanced.get(name) : confman.service(name);
    }

    private static void printInstances(List<Instance> instances) {
        ObjectNode event = event("instances");
        instances.stream().map(Instance::address).sorted()
                .forEach(event.putArray("addresses")::add);
        OUT.println(event);
    }

    private static void printPicks(Service service, int count) {
        ObjectNode event = event("picks");
        ObjectNode counts = event.putObject("counts");
        for (int i = 0; i < count; i++) {
            String address = service.pick().address();
            counts.put(address, counts.path(address).asInt() + 1);
        }
        OUT.println(event);
    }

    private void write(String command, String rest) throws IOException {
        switch (command) {
            case "put" -> confman.put(rest.split(" ")[0], JSON.readTree(rest.split(" ", 2)[1]));
            case "delete" -> confman.delete(rest);
            default -> {
                List<Change> changes = new ArrayList<>();
                for (JsonNode item : JSON.readTree(rest)) {
                    String key = item.get("key").asText();
                    Change change = item.has("delete") ? Change.delete(key)
                            : Change.put(key, item.get("value"));
                    changes.add(!item.has("if_version") ? change
                            : change.ifVersion(item.get("if_version").asLong()));
                }
                confman.transact(changes);
            }
        }
        OUT.println(event("written"));
    }

    private Flags flags() {
        if (flags == null) {
            flags = confman.flags().onEvaluation((result, context) -> hooked++)
                    .onChange(names -> OUT.println(event("flags_changed")));
        }
        return flags;
    }

    private void useFlags(String line) throws IOException {
        String[] words = line.split(" ", 4);
        if (words[0].equals("evaluate")) {
            evaluate(Path.of(line.split(" ", 2)[1]));
        } else if (words.length == 3) {
            config.track(words[1], Double.parseDouble(words[2]));
        } else {
            flags().track(words[1], JSON.readValue(words[3], new TypeReference<>() { }),
                    Double.parseDouble(words[2]));
        }
    }

    private void evaluate(Path file) throws IOException {
        flags();
        ObjectNode event = event("evaluated");
        ArrayNode results = event.putArray("results");
        for (String line : Files.readAllLines(file)) {
            JsonNode request = JSON.readTree(line);
            Evaluation result = flags.evaluate(request.get("flag").asText(), JSON.convertValue(
                    request.get("context"), new TypeReference<Map<String, Object>>() { }));
            results.addObject().putPOJO("value", result.value()).put("variant", result.variant())
                    .put("reason", result.reason()).put("error", result.errorCode())
                    .put("source", result.source().name().toLowerCase(Locale.ROOT));
        }
        OUT.println(event.put("hooked", hooked));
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
            load(client).subscribe(settings -> arrive(arrivals, count, settings.timeout()));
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
