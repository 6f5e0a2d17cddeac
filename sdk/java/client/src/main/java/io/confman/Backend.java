package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.InputStream;
import java.net.URI;
import java.util.Map;

/** Answers a client's requests in the place of the network. It exists for the test double. */
public interface Backend {
    /** An HTTP status and body. */
    record Answer(int status, InputStream body) { }

    /** The body is null for a GET. Any other request is a POST. */
    Answer send(URI uri, JsonNode body);

    /** Gets each outcome, instead of reports of their sums. */
    default void track(String metric, Map<String, ?> context, double value) { }
}
