package main

import (
	"errors"
	"strconv"
	"time"

	"confman.invalid/confman"
)

var locks = map[string]*confman.Lock{}

func emitLeader(leader confman.Leader) {
	if leader.Token == 0 {
		emit("leader", fields{"value": nil, "token": nil})
	} else {
		emit("leader", fields{"value": leader.Value, "token": leader.Token})
	}
}

func acquire(client *confman.Client, words []string) (err error) {
	seconds, _ := strconv.Atoi(words[2])
	name, ttl := words[1], confman.LockTTL(time.Duration(seconds)*time.Second)
	var lock *confman.Lock
	switch words[0] {
	case "lock":
		lock, err = client.Lock(ctx, name, ttl)
	case "try_lock":
		lock, err = client.TryLock(ctx, name, ttl)
	default:
		lock, err = client.Campaign(ctx, name, words[3], ttl)
	}
	if errors.Is(err, confman.ErrLockBusy) {
		emit("busy", fields{})
		return nil
	} else if err != nil {
		return err
	}
	locks[name] = lock
	emit("locked", fields{"token": lock.Token(), "fence": lock.Fence()})
	go func() {
		<-lock.Lost()
		emit("lost", fields{"token": lock.Token()})
	}()
	return nil
}

func useLock(client *confman.Client, words []string) error {
	switch name := words[1]; words[0] {
	case "held":
		emit("held", fields{"held": locks[name].Held()})
	case "release":
		locks[name].Release(ctx)
		emit("released", fields{})
	case "leader":
		leader, err := client.Leader(ctx, name)
		if err != nil {
			return err
		}
		emitLeader(leader)
	case "observe":
		go func() {
			if err := client.ObserveLeader(ctx, name, emitLeader); err != confman.ErrClosed {
				emitError(err)
			}
		}()
	default:
		return acquire(client, words)
	}
	return nil
}
