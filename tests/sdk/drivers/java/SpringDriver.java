import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.zaxxer.hikari.HikariDataSource;
import io.confman.ConfmanException;
import io.confman.Flags;
import io.confman.spring.ConfigChangedEvent;
import io.confman.spring.LiveProperties;
import jakarta.validation.constraints.NotNull;
import jakarta.validation.constraints.Positive;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.ConfigurationPropertiesBinding;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.health.registry.HealthContributorRegistry;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.core.convert.converter.Converter;
import org.springframework.core.env.Environment;
import org.springframework.validation.annotation.Validated;

/**
 * The Spring Boot application of spring_starter.py. It prints its properties after the start, at
 * each change, and for each line of input other than "health" and "flag".
 */
@EnableAutoConfiguration
@EnableConfigurationProperties({SpringDriver.Settings.class, SpringDriver.Db.class,
        SpringDriver.Login.class, SpringDriver.Cache.class})
public final class SpringDriver {
    private final LiveProperties live;
    private final Db db;
    private final Environment environment;
    private final String firstName;

    @Validated
    @ConfigurationProperties
    record Settings(@NotNull @Positive Integer timeout, @DefaultValue("") String name,
            @DefaultValue("a") Zone zone) { }

    /** Only the application's own converter can make one. */
    record Zone(char letter, boolean converted) { }

    static class ZoneConverter implements Converter<String, Zone> {
        @Override
        public Zone convert(String text) {
            return new Zone(text.charAt(0), true);
        }
    }

    @Bean
    @ConfigurationPropertiesBinding
    static ZoneConverter zoneConverter() {
        return new ZoneConverter();
    }

    @ConfigurationProperties("db")
    static class Db {
        private final Map<String, Integer> pools = new TreeMap<>();
        private String url = "unset";

        public Map<String, Integer> getPools() {
            return pools;
        }

        public String getUrl() {
            return url;
        }

        public void setUrl(String url) {
            this.url = url;
        }
    }

    @ConfigurationProperties("login")
    record Login(String password) { }

    @ConfigurationProperties("cache")
    static class Cache {
        private int size;

        public int getSize() {
            return size;
        }

        public void setSize(int size) {
            this.size = size;
        }
    }

    /** Keeps the values of the start, each of which it gets in another way. */
    static class Copies {
        @Value("${retries:1}")
        private int retries;

        Copies(Object... values) { }
    }

    @Bean
    static Copies copies(Login login, Cache cache, Environment environment,
            @Value("${pause:1s}") Duration pause, @Value("${region}") String region) {
        return new Copies(login, cache.getSize(), environment.getProperty("mail.max-size"), pause,
                region);
    }

    @Bean
    @ConditionalOnProperty("extra")
    static Copies extra(@Value("${db.url}") int neverInjected) {
        return new Copies(neverInjected);
    }

    @Bean
    @ConfigurationProperties("reports")
    static HikariDataSource reports() {
        return new HikariDataSource();
    }

    SpringDriver(LiveProperties live, Db db, Environment environment,
            @Value("${name:}") String firstName) {
        this.live = live;
        this.db = db;
        this.environment = environment;
        this.firstName = firstName;
        live.appliedByApplication("name");
    }

    public static void main(String[] args) throws IOException {
        try (ConfigurableApplicationContext context =
                SpringApplication.run(SpringDriver.class, args)) {
            SpringDriver driver = context.getBean(SpringDriver.class);
            driver.print("config");
            BufferedReader input =
                    new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                try {
                    switch (line) {
                        case "health" -> printHealth(context);
                        case "flag" -> System.out.println(event("flag").put("on",
                                context.getBean(Flags.class).enabled("new-checkout", Map.of())));
                        default -> driver.print("current");
                    }
                } catch (ConfmanException e) {
                    System.out.println(event("error").put("message", e.getMessage()));
                }
            }
        }
    }

    private static void printHealth(ConfigurableApplicationContext context) {
        Health health = ((HealthIndicator) context.getBean(HealthContributorRegistry.class)
                .getContributor("confman")).health();
        ObjectNode event = event("health").put("status", health.getStatus().getCode());
        health.getDetails().forEach(event::putPOJO);
        System.out.println(event);
    }

    private static ObjectNode event(String name) {
        return JsonNodeFactory.instance.objectNode().put("event", name);
    }

    @EventListener
    void changed(ConfigChangedEvent event) {
        if (event.snapshot().get(Settings.class).name().equals("veto")) {
            throw new IllegalStateException("the listener refuses this name");
        }
        print("config");
    }

    private void print(String name) {
        Settings settings = live.get(Settings.class);
        ObjectNode event = event(name)
                .put("timeout", settings.timeout()).put("name", settings.name())
                .put("zone", String.valueOf(settings.zone().letter()))
                .put("first_name", firstName).put("url", db.getUrl())
                .put("environment_name", environment.getProperty("name", ""));
        db.getPools().forEach(event.putObject("pools")::put);
        System.out.println(event);
    }
}
