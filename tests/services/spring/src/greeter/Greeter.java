package greeter;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A program that cannot start without two properties from its config server. */
@SpringBootApplication
public class Greeter {
    public static void main(String[] args) {
        SpringApplication.run(Greeter.class, args);
    }

    @RefreshScope
    @RestController
    public static class Page {
        @Value("${greeting}, ${db.host}")
        private String text;

        @GetMapping("/text")
        public String text() {
            return text;
        }
    }
}
