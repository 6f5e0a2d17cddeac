package confman

// This file sends the counts of outcomes, and learns from the responses what is watched.

import (
	"context"
	"fmt"
	"net/url"
	"time"
)

type watchList struct {
	IntervalMS int64 `json:"interval_ms"`
	Metrics    []struct{ Name, Kind string }
	Watches    []struct {
		Watch   string
		Flag    *flagSource
		Metrics []struct {
			Name  string
			Limit *float64 // of a share
		}
		compiled *compiledFlag
	}
	kinds map[string]string // nil if the server has only refused reports
}

func (t *tracker) run() {
	defer close(t.done)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { <-t.client.closing; sleep(ctx, t.client.options.Timeout/2); cancel() }()
	process, sequence := fmt.Sprintf("%x-%x", random(1<<62), random(1<<62)), 0
	report, interval := map[string]any{}, 5*time.Second // an empty report asks for the watches
	for isClosing, last := false, 2; last > 0; {
		if len(report) == 0 {
			if counts := t.take(); counts != nil {
				sequence++
				report = map[string]any{"process": process, "sequence": sequence, "counts": counts}
			} else if isClosing && t.list.Load() != nil {
				return
			}
		}
		err := t.send(ctx, report)
		if err == nil {
			report, interval = map[string]any{}, time.Duration(t.list.Load().IntervalMS)*time.Millisecond
		}
		if isClosing && err != nil {
			_ = t.warn("the last outcomes were not reported: %w", err)
			return
		} else if isClosing {
			last-- // this one may have been a repeat, or have brought the first watches
		}
		select {
		case <-time.After(serverError(err).RetryAfter + interval*time.Duration(90+random(21))/100):
		case <-t.client.closing:
			isClosing = true
		}
	}
}

// wait returns after the last report of a Client that is closing.
func (t *tracker) wait() {
	t.mu.Lock()
	done := t.done
	t.mu.Unlock()
	if done != nil {
		<-done
	}
}

// take returns the counts, and resets them.
func (t *tracker) take() (counts []map[string]any) {
	all := map[tallyKey][][4]float64{}
	for i := range t.buckets {
		b := &t.buckets[i]
		b.Lock()
		for key, cell := range b.cells {
			all[key] = append(all[key], [4]float64{float64(i), cell[0], cell[1], cell[2]})
		}
		b.cells = nil
		b.Unlock()
	}
	for key, cells := range all {
		count := map[string]any{"watch": key.watch, "metric": key.metric, "cells": cells}
		if key.group != "" {
			count["group"] = key.group
		}
		counts = append(counts, count)
	}
	return counts
}

// send returns an error if the report must be repeated. The subscriptions report outages.
func (t *tracker) send(ctx context.Context, report map[string]any) error {
	c, list := t.client, &watchList{IntervalMS: 5000}
	r := post(withQuery("/v1/outcomes", c.inEnvironment(url.Values{})), c.identity(1), report)
	resp, err := c.failover(ctx, r, c.options.Timeout)
	if err == nil {
		err = decode(resp, list)
	}
	switch refusal := serverError(err); {
	case err == nil:
		list.compile()
	case refusal.Status/100 != 4 || refusal.Status == 429:
		return err
	default:
		_ = t.warn("the server refused the outcomes: %w", err)
	}
	t.mu.Lock()
	if err == nil || t.list.Load() == nil {
		t.list.Store(list)
	}
	early := t.early
	t.early = nil
	t.mu.Unlock()
	for _, count := range early {
		count()
	}
	return nil
}

func (l *watchList) compile() {
	l.kinds = map[string]string{}
	for _, metric := range l.Metrics {
		l.kinds[metric.Name] = metric.Kind
	}
	for i, watch := range l.Watches {
		if watch.Flag != nil {
			set := &flagSet{}
			set.add([]flagSource{*watch.Flag}, noFlags, &flagUsage{})
			l.Watches[i].compiled = set.flags.get(watch.Flag.Name)
		}
	}
}
