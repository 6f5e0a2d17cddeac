package io.confman;

/** A write may or may not have been applied. Read before you repeat it, unless it has a version. */
public final class OutcomeUnknownException extends ConfmanException {
    private static final long serialVersionUID = 1;

    public OutcomeUnknownException(String message) {
        super(Kind.UNAVAILABLE, message);
    }
}
