package io.confman;

/**
 * Throw it in a listener if only a restart can apply the new snapshot. The old one stays, and a
 * rollout waits instead of rolling back. The error listener is told which configs have changed.
 */
public final class RestartNeeded extends RuntimeException {
    private static final long serialVersionUID = 1;

    public RestartNeeded() {
        super("a restart is needed");
    }
}
