package confman

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func keyFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "key")
	equal(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

var testKey = strings.Repeat("k", 32)

func TestCacheKeyHasThreeForms(t *testing.T) {
	raw, err := readCacheKey(keyFile(t, testKey))
	equal(t, err, nil)
	box, _ := encrypt(raw, []byte("text"))
	for _, form := range []string{hex.EncodeToString([]byte(testKey)) + "\n",
		base64.StdEncoding.EncodeToString([]byte(testKey))} {
		key, _ := readCacheKey(keyFile(t, form))
		text, err := decrypt(key, box)
		equal(t, []any{string(text), err}, []any{"text", nil})
	}
	path := keyFile(t, "hunter2")
	_, err = New(Options{CacheKeyFile: path})
	fails(t, err, "must have 32 bytes")
	equal(t, os.Chmod(path, 0o604), nil)
	_, err = New(Options{CacheKeyFile: path})
	fails(t, err, "other users can access")
}

func TestSealedServerLocksCachedSecrets(t *testing.T) {
	options := Options{CacheFile: filepath.Join(t.TempDir(), "cache"),
		CacheKeyFile: keyFile(t, testKey), OnError: func(error) {}}
	client := serve(t, options, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `data: {"type":"error","id":0,"code":"sealed"}`+"\n\n")
	})
	client.options.Timeout = 500 * time.Millisecond
	file := client.cacheFile(options.CacheFile)
	file.prefix = "app/"
	equal(t, file.write([]item{{Key: "app/n", Value: []byte("1"), Secret: true}}, 1), nil)
	_, err := Load(background, client, Spec[counter]{Prefix: "app/"})
	fails(t, err, "is not used: the server is sealed")
}

func TestLoginIsOnlyForItsOwnServers(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", folder)
	equal(t, os.Mkdir(folder+"/confman", 0o700), nil)
	equal(t, os.WriteFile(folder+"/confman/logins.json", []byte(`{"logins": [{"context": "",
		"addresses": ["127.0.0.1:1"], "endpoint": "http://127.0.0.1:1", "token": "mine"}]}`), 0o600), nil)
	usesLogin := func(o Options) bool {
		equal(t, o.setDefaults(), nil)
		return o.TokenFunc != nil && o.Endpoints[0] == "http://127.0.0.1:1"
	}
	equal(t, usesLogin(Options{Project: "shop"}), true)
	equal(t, usesLogin(Options{Project: "shop", Endpoints: []string{"https://127.0.0.1:1"}}), true)
	equal(t, usesLogin(Options{Project: "shop", Endpoints: []string{"127.0.0.1:2"}}), false)
	equal(t, usesLogin(Options{Project: "shop", Token: "key"}), false)
	equal(t, usesLogin(Options{}), false)
	secure := Options{Project: "shop", CACert: "ca.pem"}
	equal(t, secure.setDefaults(), nil)
	equal(t, secure.CACert, "ca.pem")
}

func TestKeysNameIsNotItsEnvironment(t *testing.T) {
	client := newClient(Options{Token: "cmk_shop--web_1_x"})
	equal(t, client.environmentName(), "the key's environment")
	client.options.Token = "e30." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"a"}`)) + ".x"
	equal(t, client.environmentName(), "the token's environment")
}

func TestLockIsLostWhileItsRenewalHangs(t *testing.T) {
	client := serve(t, Options{}, func(w http.ResponseWriter, r *http.Request) {
		if _, _ = io.ReadAll(r.Body); strings.HasSuffix(r.URL.Path, ":renew") {
			<-r.Context().Done()
		}
		fmt.Fprint(w, `{"held":true,"token":3}`)
	})
	lock, err := client.Lock(background, "job", LockTTL(2*time.Second))
	equal(t, err, nil)
	<-lock.Lost()
	equal(t, []any{lock.Held(), errors.Is(lock.Err(), ErrLockLost)}, []any{false, true})
	fails(t, lock.Err(), "no server has renewed it in time")
}
