import io.confman.Confman;

public class Example {
    record Settings(int timeout) { }

    public static void main(String[] args) throws InterruptedException {
        try (Confman confman = new Confman()) {
            confman.load("app/", Settings.class)
                    .subscribe(settings -> System.out.println("timeout " + settings.timeout()));
            Thread.currentThread().join();
        }
    }
}
