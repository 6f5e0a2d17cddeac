import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.springframework.boot.Banner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.EnumerablePropertySource;

/**
 * Starts a Spring Boot application once for each command line in a JSON file, and writes the
 * properties below "t." with which each one ends up. See spring_differ.py.
 */
public class SpringClient {
    public static void main(String[] files) throws Exception {
        ObjectMapper json = new ObjectMapper();
        System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
        /* An application spends much of its start waiting for the server. */
        ExecutorService threads = Executors.newFixedThreadPool(4);
        List<Future<Map<String, Object>>> results = new ArrayList<>();
        for (String[] arguments : json.readValue(new File(files[0]), String[][].class)) {
            results.add(threads.submit(() -> start(arguments)));
        }
        threads.shutdown();
        try (var out = new PrintStream(files[1], "UTF-8")) {
            for (var result : results) {
                out.println(json.writeValueAsString(result.get()));
            }
        }
    }

    private static Map<String, Object> start(String[] arguments) {
        SpringApplication application = new SpringApplication(Object.class);
        application.setWebApplicationType(WebApplicationType.NONE);
        application.setBannerMode(Banner.Mode.OFF);
        application.setLogStartupInfo(false);
        application.setRegisterShutdownHook(false);
        try (var context = application.run(arguments)) {
            return properties(context.getEnvironment());
        }
    }

    /** Lists are bound as for a ConfigurationProperties class, which takes each from one source. */
    private static Map<String, Object> properties(ConfigurableEnvironment environment) {
        Map<String, Object> found = new TreeMap<>();
        Binder binder = Binder.get(environment);
        for (var source : environment.getPropertySources()) {
            if (!(source instanceof EnumerablePropertySource<?> names)) {
                continue;
            }
            for (String name : names.getPropertyNames()) {
                if (name.startsWith("t.list") || name.startsWith("t.array")) {
                    String root = name.split("\\[")[0];
                    found.put(root, binder.bind(root, Bindable.listOf(String.class)).orElse(null));
                } else if (name.startsWith("t.rows")) {
                    found.put("t.rows", binder.bind("t.rows", Bindable.listOf(Map.class)).get());
                } else if (name.startsWith("t.")) {
                    found.put(name, environment.getProperty(name));
                }
            }
        }
        return found;
    }
}
