package io.confman;

import java.io.IOException;
import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.Supplier;

/** The HTTP client for the current TLS files. Open streams keep the client that they began with. */
final class TlsClient implements Supplier<HttpClient> {
    private final Options options;
    private List<Object> stamps;
    private HttpClient client;

    TlsClient(Options options) {
        this.options = options;
        stamps = stamps();
        client = Transport.httpBuilder().sslContext(Tls.context(options, false)).build();
    }

    @Override
    public synchronized HttpClient get() {
        List<Object> current = stamps();
        if (!current.equals(stamps)) {
            try {
                client = Transport.httpBuilder().sslContext(Tls.context(options, true)).build();
                stamps = current;
            } catch (ConfmanException ignored) {
                // The renewal is not complete yet. The next request reads the files again.
            }
        }
        return client;
    }

    private List<Object> stamps() {
        List<Object> all = new ArrayList<>();
        for (String name : List.of("cacert", "cert", "key")) {
            try {
                if (options.has(name)) {
                    BasicFileAttributes file = Files.readAttributes(
                            Path.of(options.get(name, null)), BasicFileAttributes.class);
                    all.add(Arrays.asList(file.fileKey(), file.lastModifiedTime(), file.size()));
                }
            } catch (IOException e) {
                all.add(name);
            }
        }
        return all;
    }
}
