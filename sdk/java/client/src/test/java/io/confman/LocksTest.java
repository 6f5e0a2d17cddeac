package io.confman;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.confman.testing.FakeConfman;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(300)
class LocksTest {
    private final FakeConfman fake = new FakeConfman();
    private final Confman confman = fake.client();
    private final List<String> events = new CopyOnWriteArrayList<>();

    @AfterEach
    void close() {
        fake.close();
    }

    @Test
    void onlyALossCallsTheListeners() throws Exception {
        try (FencedLock lock = confman.lock("job").onLost(() -> events.add("closed"))) {
            assertEquals(1, lock.token());
            assertEquals(Optional.empty(), confman.tryLock("job"));
        }
        FencedLock lock = confman.tryLock("job").orElseThrow();
        lock.onLost(lock::close).onLost(() -> events.add("lost"));
        assertTrue(lock.isHeld());
        fake.loseLock("job");
        assertFalse(lock.isHeld());
        lock.onLost(() -> events.add("late"));
        assertEquals(List.of("lost", "late"), events);
        assertThrows(ConfmanException.class, () -> confman.lock("job", Duration.ofSeconds(1)));
    }

    @Test
    void anInterruptedThreadLeavesTheQueueAndStillReleases() throws Exception {
        FencedLock lock = confman.lock("job");
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> confman.lock("job"));
        Thread.currentThread().interrupt();
        lock.close();
        assertTrue(Thread.interrupted());
        assertEquals(Optional.empty(), confman.leader("job"));
    }

    @Test
    void anObserverFollowsAnElectionAndClosingEndsEverything() throws Exception {
        BlockingQueue<Optional<Leader>> seen = new LinkedBlockingQueue<>();
        confman.observeLeader("job", seen::add);
        assertEquals(Optional.empty(), seen.take());
        FencedLock lock = confman.campaign("job", "a");
        assertEquals(Optional.of(new Leader("a", lock.token())), seen.take());
        FutureTask<FencedLock> waiter = new FutureTask<>(() -> confman.campaign("job", "b"));
        Thread thread = new Thread(waiter);
        thread.start();
        while (thread.getState() != Thread.State.WAITING) {
            Thread.yield();
        }
        confman.close();
        assertFalse(lock.isHeld());
        assertInstanceOf(ConfmanException.class,
                assertThrows(ExecutionException.class, waiter::get).getCause());
    }
}
