package io.confman;

import java.io.IOException;
import java.net.InetAddress;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;

/** The header X-Confman-Client, by which deliveries and rollouts know this process. */
final class Identity {
    static final String HEADER = "X-Confman-Client";
    static final String HOST = hostName();
    private static final String BOOT_ID = Long.toHexString(ThreadLocalRandom.current().nextLong());
    private static final Set<String> SUBSCRIBED = ConcurrentHashMap.newKeySet();

    private final String name;
    private final String labels;

    Identity(Options options) {
        String instance = options.get("instance", HOST + "-" + ProcessHandle.current().pid());
        name = encode(options.get("client", programName())) + "; instance=" + encode(instance);
        Map<String, String> all = options.parsedLabels();
        all.putIfAbsent("host", HOST);
        all.putIfAbsent("boot_id", BOOT_ID);
        StringBuilder text = new StringBuilder();
        all.forEach((label, value) -> text.append("; " + label + "=" + encode(value)));
        labels = text.toString();
    }

    private Identity(String name, String labels) {
        this.name = name;
        this.labels = labels;
    }

    String header() {
        return name + labels;
    }

    /** The server tracks one connection for each instance, so further ones get a suffix. */
    Identity reserve() {
        String unique = name;
        for (int n = 2; !SUBSCRIBED.add(unique); n++) {
            unique = name + "~" + n;
        }
        return new Identity(unique, labels);
    }

    void release() {
        SUBSCRIBED.remove(name);
    }

    static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }

    /** Returns the simple name of the main class, or the name of the jar. */
    private static String programName() {
        String main = System.getProperty("sun.java.command", "").split(" ", 2)[0];
        String name = main.endsWith(".jar") ? main.replaceAll(".*[/\\\\]|\\.jar$", "")
                : main.replaceAll(".*\\.", "");
        return name.isEmpty() ? "java" : name;
    }

    private static String hostName() {
        try {
            Path linux = Path.of("/proc/sys/kernel/hostname"); // needs no DNS lookup
            return Files.exists(linux) ? Files.readString(linux).strip()
                    : InetAddress.getLocalHost().getHostName();
        } catch (IOException e) {
            return "host-" + Long.toHexString(ThreadLocalRandom.current().nextLong());
        }
    }
}
