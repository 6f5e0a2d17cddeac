package io.confman.spring;

import java.util.Set;

/**
 * Published after a change is applied and before it is acknowledged. A synchronous listener that
 * throws refuses the change; the old values are then restored and published in a second event.
 *
 * @param properties the names of the properties that changed, such as {@code db.url}
 */
public record ConfigChangedEvent(Snapshot snapshot, Set<String> properties) { }
