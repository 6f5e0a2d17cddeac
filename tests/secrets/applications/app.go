// Opens connections to PostgreSQL for ever, and prints each outcome. See ../rotation_load.py.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"sync"
	"time"

	"confman.invalid/confman"
	_ "github.com/lib/pq"
)

type login struct {
	Username string `confman:"username,required"`
	Password string `confman:"password,required"`
}

var (
	lock    sync.Mutex
	current login
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func use(l *login) error {
	lock.Lock()
	defer lock.Unlock()
	current = *l
	return nil
}

func readVault(url string) {
	request, err := http.NewRequest("GET", url, nil)
	must(err)
	request.Header.Set("X-Vault-Token", "root")
	answer, err := http.DefaultClient.Do(request)
	must(err)
	defer answer.Body.Close()
	var body struct{ Data login }
	must(json.NewDecoder(answer.Body).Decode(&body))
	must(use(&body.Data))
}

func connect() {
	lock.Lock()
	defer lock.Unlock()
	db, err := sql.Open("postgres", "user="+current.Username+" password="+current.Password)
	must(err)
	defer db.Close()
	if err := db.Ping(); err != nil {
		fmt.Println("failed", err)
	} else {
		fmt.Println("ok", current.Username)
	}
}

func main() {
	vault := os.Getenv("VAULT_URL")
	if vault == "" {
		client, err := confman.New(confman.Options{})
		must(err)
		spec := confman.Spec[login]{Prefix: "shop/db/", OnChange: use}
		_, err = confman.Load(context.Background(), client, spec)
		must(err)
	}
	for readAt := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if vault != "" && !time.Now().Before(readAt) {
			readVault(vault)
			poll, err := time.ParseDuration(os.Getenv("VAULT_POLL_MS") + "ms")
			must(err)
			readAt = time.Now().Add(poll)
		}
		connect()
	}
}
