import io.confman.Confman;
import io.confman.LiveConfig;

/** The README's program, with work that fails: at once for timeout 0, and after 20 s for 1. */
public class Crashing {
    record Settings(int timeout) { }

    public static void main(String[] args) throws InterruptedException {
        Confman confman = new Confman();
        Runtime.getRuntime().addShutdownHook(new Thread(confman::close));
        LiveConfig<Settings> config = confman.load(
                "app/", Settings.class, s -> System.out.println("timeout " + s.timeout()));
        int timeout = config.get().timeout();
        while (timeout > 1) {
            Thread.sleep(200);
            timeout = config.get().timeout();
        }
        Thread.sleep(20_000L * timeout);
        throw new IllegalStateException("the timeout is too short");
    }
}
