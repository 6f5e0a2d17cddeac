package io.confman;

/** Whether the flags are current. {@code cause} is null if they are ready. */
public record FlagStatus(State state, String cause) {
    static final FlagStatus READY = new FlagStatus(State.READY, null);

    public enum State {
        /** A server sends or evaluates the flags. */
        READY,
        /** No server keeps the flags current. */
        STALE,
        /** There are no flags, so evaluations give their defaults. */
        MISSING
    }
}
