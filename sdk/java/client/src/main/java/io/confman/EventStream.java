package io.confman;

import com.fasterxml.jackson.databind.JsonNode;
import io.confman.ConfmanException.Kind;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Future;

/** Reads the JSON messages of one response of server-sent events. */
final class EventStream {
    private final String endpoint;
    private final InputStream body;
    private final BufferedReader lines;

    EventStream(String endpoint, InputStream body) {
        this.endpoint = endpoint;
        this.body = body;
        lines = new BufferedReader(new InputStreamReader(body, StandardCharsets.UTF_8));
    }

    /** Returns the next message, or null for an event without data, such as a ping. */
    JsonNode next(long silenceMs) {
        Future<?> watchdog = Transport.closeAfter(body, silenceMs);
        long started = System.nanoTime();
        try {
            StringBuilder data = new StringBuilder();
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                if (line.startsWith("data:")) {
                    data.append(line, "data:".length(), line.length()).append('\n');
                } else if (line.isEmpty() || data.isEmpty() && line.startsWith(":")) {
                    return data.isEmpty() ? null : parse(data.toString());
                }
            }
            throw new IOException("end of stream");
        } catch (IOException e) {
            boolean silent = (System.nanoTime() - started) / 1_000_000 >= silenceMs;
            throw new ConfmanException(Kind.UNAVAILABLE, "the server at " + endpoint
                    + (silent ? " did not answer in time" : " closed the connection"));
        } finally {
            watchdog.cancel(false);
        }
    }

    private JsonNode parse(String data) {
        JsonNode message = Json.parse(data.getBytes(StandardCharsets.UTF_8));
        if (!message.isObject()) {
            throw new ConfmanException(Kind.UNAVAILABLE, endpoint + " sent an invalid message");
        }
        return message;
    }

    void close() {
        Transport.close(body);
    }
}
