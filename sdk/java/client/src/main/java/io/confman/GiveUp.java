package io.confman;

/** Ends an evaluation whose result in this process could differ from the server's. */
final class GiveUp extends RuntimeException {
    static final GiveUp INSTANCE = new GiveUp();
    private static final long serialVersionUID = 1;

    private GiveUp() {
        super(null, null, false, false);
    }

    static void unless(boolean condition) {
        if (!condition) {
            throw INSTANCE;
        }
    }
}
