package io.confman;

/**
 * The holder of a lock, or the winner of an election.
 *
 * @param value what it has announced, such as its address; by default its host and process ID
 * @param token its fencing token
 */
public record Leader(String value, long token) { }
