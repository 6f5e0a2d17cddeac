package io.confman;

/** A write was refused because a config is not in the expected state. Nothing was written. */
public final class ConflictException extends ConfmanException {
    private static final long serialVersionUID = 1;

    public ConflictException(String message) {
        super(Kind.INVALID, message);
    }
}
