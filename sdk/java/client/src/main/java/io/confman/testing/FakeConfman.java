package io.confman.testing;

import io.confman.Confman;
import io.confman.ConfmanException;
import io.confman.Instance;
import io.confman.Options;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;

/**
 * A real client over state in memory, without sockets or environment variables. A setter or write
 * returns after the client has bound and validated the change, and called its listeners.
 * References, schemas, guards and permissions need a server, and are not imitated.
 */
public final class FakeConfman implements AutoCloseable {
    private final FakeServer server = new FakeServer();
    private final List<ConfmanException> errors = new CopyOnWriteArrayList<>();
    private final String project;
    private final Confman client;
    /** The setters have their own client, so they also work after the application's is closed. */
    private final Confman writer;

    /** A call of {@code track}. The context is a shallow copy, and empty without a user. */
    public record Outcome(String metric, Map<String, ?> context, double value) { }

    /** Without a project, keys and names are taken as they are. */
    public FakeConfman() {
        this(null);
    }

    /** The client acts as with the project's key, and the setters also take short names. */
    public FakeConfman(String project) {
        this.project = project == null ? "" : project;
        Options options =
                Options.from(name -> null).project(project).backend(server).onError(errors::add);
        client = new Confman(options);
        writer = new Confman(options);
    }

    private String fullName(String name, String separator) {
        return project.isEmpty() || name.startsWith(project + separator) ? name
                : project + separator + name;
    }

    private String fullKey(String key) {
        return key.startsWith("application/") ? key : fullName(key, "/");
    }

    /** Returns the client to give to the code under test. */
    public Confman client() {
        return client;
    }

    public FakeConfman setConfig(String key, Object value) {
        writer.put(fullKey(key), value);
        return this;
    }

    public FakeConfman deleteConfig(String key) {
        writer.delete(fullKey(key));
        return this;
    }

    /** Gives a flag one value for all contexts. Null deletes the flag. */
    public FakeConfman setFlag(String name, Object value) {
        server.setFlag(fullName(name, "."), value);
        return this;
    }

    /** Replaces the instances of a service, apart from those that the client has registered. */
    public FakeConfman setInstances(String service, Instance... instances) {
        return setInstances(service,
                Arrays.stream(instances).collect(Collectors.toMap(each -> each, each -> 1)));
    }

    /** Also gives each instance a weight. */
    public FakeConfman setInstances(String service, Map<Instance, Integer> weights) {
        server.setInstances(service, weights);
        return this;
    }

    /** Takes a lock from its holder, and returns after the holder's listeners have run. */
    public FakeConfman loseLock(String name) {
        server.locks().lose(name);
        return this;
    }

    /** Returns the instances of a service that the client has registered and not closed. */
    public List<Instance> registered(String service) {
        return server.registered(service);
    }

    /** Returns the outcomes so far, in order. Any name of a metric is accepted. */
    public List<Outcome> tracked() {
        return server.tracked();
    }

    /** Returns what the client has reported to its error listener, such as refused changes. */
    public List<ConfmanException> errors() {
        return List.copyOf(errors);
    }

    @Override
    public void close() {
        client.close();
    }
}
