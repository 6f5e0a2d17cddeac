package io.confman;

/** An error of the client. Its message never contains a secret or a credential. */
public sealed class ConfmanException extends RuntimeException
        permits ConflictException, OutcomeUnknownException {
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

    /** The status of a request that has reached no server. */
    static final int NOT_SENT = -1;

    private final Kind kind;
    private final int status;

    public ConfmanException(Kind kind, String message) {
        this(kind, message, 0);
    }

    ConfmanException(Kind kind, String message, int status) {
        super(message);
        this.kind = kind;
        this.status = status;
    }

    /** Returns the HTTP status of the server's refusal, {@link #NOT_SENT}, or 0. */
    int status() {
        return status;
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
