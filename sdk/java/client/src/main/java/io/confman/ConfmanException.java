package io.confman;

/** An error of the client. Its message never contains a secret or a credential. */
public final class ConfmanException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** What went wrong. */
    public enum Kind {
        /** An option is invalid, or the server refuses the request as it is. */
        INVALID,
        /** The credentials are refused, or lack a permission. */
        DENIED,
        /** No server answers, or a service has no instance. */
        UNAVAILABLE,
        /** The application cannot use the configs. */
        REFUSED,
        /** The cache file cannot be read or written. */
        CACHE
    }

    private final Kind kind;

    public ConfmanException(Kind kind, String message) {
        super(message);
        this.kind = kind;
    }

    public Kind kind() {
        return kind;
    }

    /** Names an exception by the first message in its chain of causes. */
    static String describe(Throwable error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause.getMessage() != null) {
                return cause.getMessage();
            }
        }
        return error.getClass().getSimpleName();
    }
}
