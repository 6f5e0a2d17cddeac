package io.confman.openfeature;

import dev.openfeature.sdk.ErrorCode;
import dev.openfeature.sdk.EvaluationContext;
import dev.openfeature.sdk.EventProvider;
import dev.openfeature.sdk.ImmutableMetadata;
import dev.openfeature.sdk.Metadata;
import dev.openfeature.sdk.ProviderEvaluation;
import dev.openfeature.sdk.ProviderEvent;
import dev.openfeature.sdk.ProviderEventDetails;
import dev.openfeature.sdk.TrackingEventDetails;
import dev.openfeature.sdk.Value;
import dev.openfeature.sdk.exceptions.ProviderNotReadyError;
import io.confman.Confman;
import io.confman.Evaluation;
import io.confman.FlagStatus;
import io.confman.FlagStatus.State;
import io.confman.Flags;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;

/** Translates between OpenFeature's types and {@link Flags}. */
final class Provider extends EventProvider {
    /**
     * OpenFeature sets the status after {@code initialize} has returned, and would overwrite an
     * earlier event. It does not tell a provider when it has done so.
     */
    private static final long FIRST_EVENT_DELAY_MS = 100;

    private final Confman confman;
    /** Emits one status at a time, because OpenFeature's own threads keep no order. */
    private final ScheduledExecutorService announcer =
            Executors.newSingleThreadScheduledExecutor(task -> {
                Thread thread = new Thread(task, "confman-openfeature");
                thread.setDaemon(true);
                return thread;
            });
    private final Consumer<FlagStatus> statusListener =
            status -> announcer.execute(() -> announce(status));
    private final Consumer<Set<String>> listener = names -> emitProviderConfigurationChanged(
            ProviderEventDetails.builder().flagsChanged(withShortNames(names)).build());
    private volatile Flags followed;
    /** The state that OpenFeature knows. */
    private volatile State announced;
    private boolean following;

    Provider(Confman confman) {
        this.confman = confman;
    }

    @Override
    public Metadata getMetadata() {
        return () -> "confman";
    }

    @Override
    public void initialize(EvaluationContext context) {
        followed = confman.flags().onChange(listener).onStatus(statusListener);
        FlagStatus status = followed.status();
        announced = status.state() == State.MISSING ? State.MISSING : State.READY;
        announcer.schedule(this::follow, FIRST_EVENT_DELAY_MS, TimeUnit.MILLISECONDS);
        if (status.state() == State.MISSING) {
            throw new ProviderNotReadyError(status.cause());
        }
    }

    /** An application compares the changed flags with its own names, which may be short. */
    private List<String> withShortNames(Set<String> names) {
        List<String> all = new ArrayList<>(names);
        confman.project().map(project -> project + ".").ifPresent(start -> names.stream()
                .filter(name -> name.startsWith(start))
                .forEach(name -> all.add(name.substring(start.length()))));
        return all;
    }

    /** Brings the status up to date at once. OpenFeature must have finished the initialization. */
    void awaitStatus() {
        CompletableFuture.runAsync(this::follow, announcer).join();
    }

    private void follow() {
        following = true;
        announce(followed.status());
    }

    private void announce(FlagStatus status) {
        if (!following || status.state() == announced) {
            return;
        }
        announced = status.state();
        ProviderEvent event = switch (announced) {
            case READY -> ProviderEvent.PROVIDER_READY;
            case STALE -> ProviderEvent.PROVIDER_STALE;
            case MISSING -> ProviderEvent.PROVIDER_ERROR;
        };
        emit(event, ProviderEventDetails.builder().message(status.cause())
                .errorCode(announced == State.MISSING ? ErrorCode.PROVIDER_NOT_READY : null)
                .build()).await();
    }

    @Override
    public void shutdown() {
        if (followed != null) {
            followed.removeListener(listener);
            followed.removeStatusListener(statusListener);
        }
        announcer.shutdownNow();
        super.shutdown();
    }

    @Override
    public ProviderEvaluation<Boolean> getBooleanEvaluation(String flag, Boolean fallback,
            EvaluationContext context) {
        return evaluate(flag, Boolean.class, Function.identity(), fallback, context);
    }

    @Override
    public ProviderEvaluation<String> getStringEvaluation(String flag, String fallback,
            EvaluationContext context) {
        return evaluate(flag, String.class, Function.identity(), fallback, context);
    }

    @Override
    public ProviderEvaluation<Integer> getIntegerEvaluation(String flag, Integer fallback,
            EvaluationContext context) {
        return evaluate(flag, Integer.class, Function.identity(), fallback, context);
    }

    @Override
    public ProviderEvaluation<Long> getLongEvaluation(String flag, Long fallback,
            EvaluationContext context) {
        return evaluate(flag, Long.class, Function.identity(), fallback, context);
    }

    @Override
    public ProviderEvaluation<Double> getDoubleEvaluation(String flag, Double fallback,
            EvaluationContext context) {
        return evaluate(flag, Double.class, Function.identity(), fallback, context);
    }

    @Override
    public ProviderEvaluation<Value> getObjectEvaluation(String flag, Value fallback,
            EvaluationContext context) {
        return evaluate(flag, Object.class, Value::objectToValue, fallback, context);
    }

    /** A missing value is reported like one that is not finite. */
    @Override
    public void track(String metric, EvaluationContext context, TrackingEventDetails details) {
        confman.track(metric, context == null ? Map.of() : context.asObjectMap(), details == null
                ? Double.NaN : details.getValue().map(Number::doubleValue).orElse(Double.NaN));
    }

    private <V, T> ProviderEvaluation<T> evaluate(String flag, Class<V> type,
            Function<V, T> convert, T fallback, EvaluationContext context) {
        Evaluation result = confman.flags()
                .evaluate(flag, type, context == null ? null : context.asObjectMap());
        return ProviderEvaluation.<T>builder()
                .value(result.value() == null ? fallback : convert.apply(type.cast(result.value())))
                .variant(result.variant()).reason(result.reason())
                .errorCode(result.errorCode() == null ? null : codeOf(result.errorCode()))
                .errorMessage(result.errorMessage()).flagMetadata(metadataOf(result.metadata()))
                .build();
    }

    private static ErrorCode codeOf(String name) {
        return Arrays.stream(ErrorCode.values()).filter(code -> code.name().equals(name)).findAny()
                .orElse(ErrorCode.GENERAL);
    }

    /** OpenFeature's metadata has only scalars. */
    private static ImmutableMetadata metadataOf(Map<String, Object> fields) {
        ImmutableMetadata.ImmutableMetadataBuilder metadata = ImmutableMetadata.builder();
        fields.forEach((name, value) -> {
            if (value instanceof String text) {
                metadata.addString(name, text);
            } else if (value instanceof Boolean bool) {
                metadata.addBoolean(name, bool);
            } else if (value instanceof Integer number) {
                metadata.addInteger(name, number);
            } else if (value instanceof Long number) {
                metadata.addLong(name, number);
            } else if (value instanceof Number number) {
                metadata.addDouble(name, number.doubleValue());
            }
        });
        return metadata.build();
    }
}
