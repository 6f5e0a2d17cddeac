// The Go driver of the SDK scenario suite: it reads commands from stdin and prints JSON events.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sort"
	"strconv"
	"strings"
	"sync"
	"time"

	"confman.invalid/confman"
)

type settings struct {
	Timeout int64 `confman:"timeout,required"`
	Name    string
	DB      struct{ URL, Password string }
}

type fields = map[string]any

var (
	ctx    = context.Background()
	output sync.Mutex
	extras []*confman.Client
	sink   int64 // keeps the compiler from removing the benchmark's reads
)

func emit(event string, values fields) {
	output.Lock()
	defer output.Unlock()
	values["event"] = event
	if json.NewEncoder(os.Stdout).Encode(values) != nil {
		os.Exit(2)
	}
}

func emitError(err error) { emit("error", fields{"message": err.Error()}) }

func emitSettings(event string, s *settings) {
	emit(event, fields{
		"timeout": s.Timeout, "name": s.Name, "url": s.DB.URL, "password": s.DB.Password})
}

func open(options confman.Options, onChange func(*settings),
) (*confman.Client, *confman.Config[settings], error) {
	client, err := confman.New(options)
	if err != nil {
		return nil, nil, err
	}
	prefix, ok := os.LookupEnv("DRIVER_PREFIX")
	if !ok {
		prefix = "app/"
	}
	config, err := confman.Load(ctx, client, confman.Spec[settings]{
		Prefix: prefix,
		Validate: func(s *settings) error {
			if s.Timeout <= 0 {
				return fmt.Errorf("timeout must be positive, not %d", s.Timeout)
			}
			return nil
		},
		OnChange: func(s *settings) error {
			if s.Name == "restart" {
				return fmt.Errorf("the name is fixed: %w", confman.ErrRestartNeeded)
			}
			onChange(s)
			return nil
		},
	})
	return client, config, err
}

// openClients opens n clients, and reports each timeout that all of them have received.
func openClients(n int) error {
	var mu sync.Mutex
	times := map[int64][]int64{}
	os.Unsetenv("CONFMAN_CACHE_FILE")
	os.Unsetenv("CONFMAN_INSTANCE")
	for i := 0; i < n; i++ {
		var last int64
		client, _, err := open(confman.Options{OnError: emitError}, func(s *settings) {
			now := time.Now().UnixMicro()
			mu.Lock()
			defer mu.Unlock()
			if last != 0 && last != s.Timeout {
				times[s.Timeout] = append(times[s.Timeout], now)
			}
			if last = s.Timeout; len(times[last]) == n {
				emit("all", fields{"timeout": last, "at_us": times[last]})
				delete(times, last)
			}
		})
		if err != nil {
			return err
		}
		extras = append(extras, client)
	}
	emit("opened", fields{})
	return nil
}

func bench(config *confman.Config[settings]) {
	const reads = 10_000_000
	start, sum := time.Now(), int64(0)
	for i := 0; i < reads; i++ {
		sum += config.Get().Timeout
	}
	sink = sum
	emit("bench", fields{"ns": float64(time.Since(start)) / reads})
}

func emitInstances(instances []confman.Instance) {
	addresses := []string{}
	for _, instance := range instances {
		addresses = append(addresses, instance.Address())
	}
	sort.Strings(addresses)
	emit("instances", fields{"addresses": addresses})
}

func execute(client *confman.Client, config *confman.Config[settings], words []string) error {
	number := func(i int) int { n, _ := strconv.Atoi(words[i]); return n }
	switch words[0] {
	case "get":
		emitSettings("current", config.Get())
	case "bench":
		bench(config)
	case "clients":
		return openClients(number(1))
	case "register":
		instance := confman.Instance{Host: words[2], Port: number(3)}
		ttl := time.Duration(number(4)) * time.Second
		if _, err := client.Register(ctx, words[1], instance, ttl); err != nil {
			return err
		}
		emit("registered", fields{})
	case "background":
		instance := confman.Instance{Host: words[2], Port: number(3)}
		ttl := time.Duration(number(4)) * time.Second
		if _, err := client.RegisterInBackground(words[1], instance, ttl); err != nil {
			return err
		}
		emit("registering", fields{})
	case "watch", "pick":
		service, err := client.Service(ctx, words[1])
		if err != nil {
			return err
		}
		if words[0] == "watch" {
			service.OnChange(emitInstances)
			return nil
		}
		instance, err := service.Pick()
		if err != nil {
			return err
		}
		emit("picked", fields{"address": instance.Address()})
	default:
		return errors.New("unknown command " + words[0])
	}
	return nil
}

func main() {
	client, config, err := open(confman.Options{OnError: emitError},
		func(s *settings) { emitSettings("config", s) })
	if err != nil {
		emit("fatal", fields{"message": err.Error()})
		os.Exit(1)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if words := strings.Fields(input.Text()); len(words) > 0 {
			if err := execute(client, config, words); err != nil {
				emitError(err)
			}
		}
	}
	for _, c := range append(extras, client) {
		if err := c.Close(); err != nil {
			emitError(err)
		}
	}
}
