package io.confman.spring;

import java.util.concurrent.Callable;

/** Gives the client's token. Put it in the bootstrap registry, since configs load before beans. */
@FunctionalInterface
public interface TokenCallback extends Callable<String> { }
