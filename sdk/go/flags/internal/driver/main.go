// This program shows the OpenFeature provider's status; see tests/sdk/scenarios/providers.py.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"confman.invalid/confman"
	"confman.invalid/confman/flags"
	"github.com/open-feature/go-sdk/openfeature"
)

func say(fields map[string]any) {
	line, _ := json.Marshal(fields)
	fmt.Println(string(line))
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
		result, err := features.BooleanValueDetails(context.Background(), "new-checkout", false, user)
		var code any
		if err != nil {
			code = result.ErrorCode
		}
		say(map[string]any{"event": "evaluated", "status": features.State(), "value": result.Value,
			"error": code})
	}
}
