import io.confman.Confman;
import io.confman.Flags;
import io.confman.Options;
import io.getunleash.DefaultUnleash;
import io.getunleash.Unleash;
import io.getunleash.UnleashContext;
import io.getunleash.util.UnleashConfig;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.IntPredicate;

/** Evaluations in a second of the thread's CPU time, with confman's SDK and with Unleash's. */
public final class Bench {
    private static final int CONTEXTS = 1000;
    private static final long RUN_NANOS = 1_000_000_000;
    private static final List<String> FLAGS = List.of("static", "rollout", "targeted");
    private static final ThreadMXBean THREADS = ManagementFactory.getThreadMXBean();
    /** Keeps the compiler from dropping the evaluations. */
    private static long enabled;

    public static void main(String[] args) throws IOException {
        List<Map<String, String>> ours = new ArrayList<>();
        List<UnleashContext> theirs = new ArrayList<>();
        for (int i = 0; i < CONTEXTS; i++) {
            String user = "user-" + i;
            String country = List.of("DE", "US", "FR").get(i % 3);
            String version = "2." + i % 10 + ".0";
            ours.add(Map.of("targetingKey", user, "country", country,
                    "email", user + "@example.com", "version", version));
            theirs.add(UnleashContext.builder().userId(user).addProperty("country", country)
                    .addProperty("email", user + "@example.com").addProperty("version", version)
                    .build());
        }
        Unleash unleash = unleash();
        try (Confman confman = new Confman()) {
            Flags flags = confman.flags();
            for (boolean warm : List.of(false, true)) {
                for (String flag : FLAGS) {
                    IntPredicate one = i -> flags.enabled(flag, ours.get(i));
                    IntPredicate other = i -> unleash.isEnabled(flag, theirs.get(i));
                    for (int i = 0; i < CONTEXTS; i++) {
                        if (one.test(i) != other.test(i)) {
                            throw new IllegalStateException(flag + " differs for " + ours.get(i));
                        }
                    }
                    String line = "java " + flag + " " + rate(one) + " " + rate(other);
                    if (warm) {
                        System.out.println(line);
                    }
                }
            }
        }
        track(ours);
        System.exit(0);
    }

    private static void track(List<Map<String, String>> contexts) {
        try (Confman confman = new Confman(Options.fromEnvironment().project("bench"))) {
            Flags flags = confman.flags();
            for (String metric : List.of("idle", "watched")) {
                IntPredicate track = i -> {
                    flags.track(metric, contexts.get(i), 0);
                    return true;
                };
                rate(track); // The watches arrive meanwhile.
                System.out.println("java track-" + metric + " " + rate(track) + " -");
            }
        }
    }

    /** Its native engine counts each evaluation. {@code disableMetrics} only stops the reports. */
    private static Unleash unleash() throws IOException {
        String flags = Files.readString(Path.of(System.getenv("BENCH_FLAGS")));
        Path folder = Files.createTempDirectory("confman-bench");
        folder.toFile().deleteOnExit();
        return new DefaultUnleash(UnleashConfig.builder().appName("bench")
                .unleashAPI(System.getenv("CONFMAN_ENDPOINT")).disablePolling().disableMetrics()
                .backupFile(folder.resolve("none").toString())
                .toggleBootstrapProvider(() -> Optional.of(flags)).build());
    }

    private static long rate(IntPredicate evaluate) {
        long start = THREADS.getCurrentThreadCpuTime();
        long count = 0;
        long nanos = 0;
        for (; nanos < RUN_NANOS; nanos = THREADS.getCurrentThreadCpuTime() - start) {
            for (int i = 0; i < CONTEXTS; i++) {
                enabled += evaluate.test(i) ? 1 : 0;
            }
            count += CONTEXTS;
        }
        return count * 1_000_000_000 / nanos;
    }
}
