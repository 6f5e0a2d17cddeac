import java.io.IOException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Prints the database login that Spring Cloud Vault provides, and runs until its input ends. */
@EnableAutoConfiguration
public class Credentials {
    public static void main(String[] args) throws IOException {
        try (var context = SpringApplication.run(Credentials.class, args)) {
            var environment = context.getEnvironment();
            System.out.println("login " + environment.getProperty("spring.datasource.username")
                    + " " + environment.getProperty("spring.datasource.password"));
            System.in.readAllBytes();
        }
    }
}
