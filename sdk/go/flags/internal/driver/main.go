// This program shows the OpenFeature provider's status; see tests/sdk/scenarios/providers.py.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"confman.invalid/confman"
	"confman.invalid/confman/flags"
	"github.com/open-feature/go-sdk/openfeature"
)

func say(fields map[string]any) {
	line, _ := json.Marshal(fields)
	fmt.Println(string(line))
}

func track(features *openfeature.Client, metric, number, text string) {
	var fields map[string]any
	if err := json.Unmarshal([]byte(text), &fields); err != nil {
		log.Fatal(err)
	}
	key, _ := fields["targetingKey"].(string)
	delete(fields, "targetingKey")
	var details openfeature.TrackingEventDetails
	if value, err := strconv.ParseFloat(number, 64); err == nil {
		details = openfeature.NewTrackingEventDetails(value)
	}
	features.Track(context.Background(), metric, openfeature.NewEvaluationContext(key, fields), details)
}

func main() {
	for _, kind := range []string{"READY", "STALE", "ERROR"} {
		handler := func(details openfeature.EventDetails) {
			if details.ProviderName == "confman" {
				say(map[string]any{"event": "provider", "type": kind, "message": details.Message})
			}
		}
		openfeature.AddHandler(openfeature.EventType("PROVIDER_"+kind), &handler)
	}
	client, err := confman.New(confman.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	features, err := flags.Setup(client)
	if err != nil {
		log.Fatal(err)
	}
	user := openfeature.NewEvaluationContext("user-7", nil)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		if words := strings.SplitN(input.Text(), " ", 4); words[0] == "track" {
			track(features, words[1], words[2], words[3])
			continue
		}
		result, err := features.BooleanValueDetails(context.Background(), "new-checkout", false, user)
		var code any
		if err != nil {
			code = result.ErrorCode
		}
		say(map[string]any{"event": "evaluated", "status": features.State(), "value": result.Value,
			"error": code})
	}
}
