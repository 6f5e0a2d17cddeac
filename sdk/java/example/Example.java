import io.confman.Confman;

public class Example {
    record Settings(int timeout) { }

    public static void main(String[] args) throws InterruptedException {
        Confman confman = new Confman();
        Runtime.getRuntime().addShutdownHook(new Thread(confman::close));
        confman.load(Settings.class, s -> System.out.println("timeout " + s.timeout()));
        Thread.currentThread().join();
    }
}
