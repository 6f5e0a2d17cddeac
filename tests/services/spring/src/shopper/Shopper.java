package shopper;

import java.util.List;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.context.annotation.Bean;

/**
 * A program as Spring Cloud's users write it: registers itself, and prints the ports of the service
 * "shop" whenever they change. Properties tell whether it speaks to Eureka or to Consul.
 */
@SpringBootApplication
public class Shopper {
    public static void main(String[] args) {
        SpringApplication.run(Shopper.class, args);
    }

    @Bean
    CommandLineRunner follow(DiscoveryClient client) {
        return args -> {
            Thread thread = new Thread(() -> print(client));
            thread.setDaemon(true);
            thread.start();
        };
    }

    private static void print(DiscoveryClient client) {
        List<Integer> told = null;
        while (true) {
            try {
                List<Integer> now =
                    client.getInstances("shop").stream().map(ServiceInstance::getPort).sorted().toList();
                if (!now.equals(told)) {
                    System.out.println(now);
                }
                told = now;
                Thread.sleep(100);
            } catch (InterruptedException e) {
                return;
            } catch (RuntimeException e) {
                // Consul's client asks each time: the server is restarting.
            }
        }
    }
}
