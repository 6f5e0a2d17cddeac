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

	balanced = map[string]confman.ServiceOptions{}
	features *confman.Flags
	hooked   int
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
	} else if prefix == "-" {
		prefix = ""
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
	os.Unsetenv("CONFMAN_CACHE_KEY_FILE")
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

func execute(client *confman.Client, config *confman.Config[settings], line string) error {
	words := strings.Fields(line)
	number := func(i int) int { n, _ := strconv.Atoi(words[i]); return n }
	switch words[0] {
	case "get":
		current, err := config.Read()
		if err != nil {
			return err
		}
		emitSettings("current", current)
	case "evaluate":
		return evaluate(client, rest(line, 1))
	case "track":
		return track(client, config, strings.SplitN(line, " ", 4))
	case "read":
		return read(client, words[1])
	case "put":
		return written(client.Put(ctx, words[1], json.RawMessage(rest(line, 2))))
	case "delete":
		return written(client.Delete(ctx, words[1]))
	case "transact":
		return transact(client, rest(line, 1))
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
	case "watch", "balance", "pick", "picks", "failing":
		return useService(client, words)
	case "lock", "try_lock", "campaign", "held", "release", "leader", "observe":
		return useLock(client, words)
	default:
		return errors.New("unknown command " + words[0])
	}
	return nil
}

// rest returns a line without its first words.
func rest(line string, words int) string { return strings.SplitN(line, " ", words+1)[words] }

func useService(client *confman.Client, words []string) error {
	if words[0] == "balance" {
		balanced[words[1]] = confman.ServiceOptions{Weighted: true,
			Zone: strings.TrimPrefix(words[2], "-")}
	}
	service, err := client.ServiceWith(ctx, words[1], balanced[words[1]])
	if err != nil {
		return err
	}
	switch words[0] {
	case "pick":
		instance, err := service.Pick()
		if err != nil {
			return err
		}
		emit("picked", fields{"address": instance.Address()})
	case "picks":
		counts := map[string]int{}
		for n, _ := strconv.Atoi(words[2]); n > 0; n-- {
			instance, err := service.Pick()
			if err != nil {
				return err
			}
			counts[instance.Address()]++
		}
		emit("picks", fields{"counts": counts})
	case "failing":
		for _, instance := range service.Instances() {
			if instance.Address() == words[2] {
				service.ReportFailure(instance)
			}
		}
		emit("reported", fields{})
	default:
		service.OnChange(emitInstances)
	}
	return nil
}

func read(client *confman.Client, key string) error {
	entry, err := client.Get(ctx, key)
	if errors.Is(err, confman.ErrNotFound) {
		emit("read", fields{"value": nil, "version": nil})
		return nil
	}
	if err == nil {
		emit("read", fields{"value": entry.Value, "version": entry.Version})
	}
	return err
}

func written(err error) error {
	if err == nil {
		emit("written", fields{})
	}
	return err
}

func transact(client *confman.Client, text string) error {
	var list []struct {
		Key       string
		Value     json.RawMessage
		Delete    bool
		IfVersion *int64 `json:"if_version"`
	}
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		return err
	}
	var changes []confman.Change
	for _, c := range list {
		var condition []confman.Condition
		if c.IfVersion != nil {
			condition = append(condition, confman.IfVersion(*c.IfVersion))
		}
		if c.Delete {
			changes = append(changes, confman.Delete(c.Key, condition...))
		} else {
			changes = append(changes, confman.Put(c.Key, c.Value, condition...))
		}
	}
	err := client.Transact(ctx, "", changes...)
	if errors.Is(err, confman.ErrConflict) {
		emit("conflict", fields{})
		return nil
	}
	return written(err)
}

func orNull(text string) any {
	if text == "" {
		return nil
	}
	return text
}

func openFlags(client *confman.Client) {
	if features == nil {
		features = client.Flags(ctx)
		features.OnEvaluation(func(confman.Evaluation, confman.FlagContext) { hooked++ })
		features.OnChange(func([]string) { emit("flags_changed", fields{}) })
	}
}

// track ignores the errors of Track, because OnError shows each once.
func track(client *confman.Client, config *confman.Config[settings], words []string) error {
	value, err := strconv.ParseFloat(words[2], 64)
	if err != nil {
		return err
	}
	if len(words) == 3 {
		_ = config.Track(words[1], value)
		return nil
	}
	var user confman.FlagContext
	if err := json.Unmarshal([]byte(words[3]), &user); err != nil {
		return err
	}
	openFlags(client)
	_ = features.Track(words[1], user, value)
	return nil
}

func evaluate(client *confman.Client, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	openFlags(client)
	results := []fields{}
	for decoder := json.NewDecoder(file); decoder.More(); {
		var question struct {
			Flag    string
			Context confman.FlagContext
		}
		if err := decoder.Decode(&question); err != nil {
			return err
		}
		r := features.Evaluate(ctx, question.Flag, question.Context)
		results = append(results, fields{"value": r.Value, "variant": orNull(r.Variant),
			"reason": orNull(r.Reason), "error": orNull(r.ErrorCode), "source": r.Source})
	}
	emit("evaluated", fields{"results": results, "hooked": hooked})
	return nil
}

func main() {
	options := confman.Options{OnError: emitError}
	if path := os.Getenv("DRIVER_TOKEN_CALLBACK"); path != "" {
		options.TokenFunc = func(context.Context) (string, error) {
			token, err := os.ReadFile(path)
			return string(token), err
		}
	}
	client, config, err := open(options, func(s *settings) { emitSettings("config", s) })
	if err != nil {
		emit("fatal", fields{"message": err.Error()})
		os.Exit(1)
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if line := strings.TrimSpace(input.Text()); line != "" {
			if err := execute(client, config, line); err != nil {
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
