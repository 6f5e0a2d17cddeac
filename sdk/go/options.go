package confman

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"time"
)

// Options configures a Client. An empty field is read from the variable that its comment names.
type Options struct {
	// Endpoints are HOST:PORT, http or https URLs, or unix:PATH (CONFMAN_ENDPOINT, separated by
	// commas; 127.0.0.1:2379).
	Endpoints []string

	// The credential variables are read only if none of Token, TokenFile, TokenFunc and User is
	// set. Token takes precedence over User, and any other two of them are refused.
	Token string // CONFMAN_TOKEN

	// TokenFile (CONFMAN_TOKEN_FILE) and TokenFunc give a token that is renewed. They are asked
	// again when half of a JWT's life has passed, after a minute for any other token, and when a
	// server refuses the token. Calls of TokenFunc never overlap.
	TokenFile string
	TokenFunc func(context.Context) (string, error)

	User         string // CONFMAN_USER, as NAME or NAME:PASSWORD
	Password     string
	PasswordFile string // CONFMAN_PASSWORD_FILE; read again if the password is refused

	// Each of these turns TLS on. The files are PEM, and are read again for each new connection.
	CACert             string // CONFMAN_CACERT
	Cert, Key          string // CONFMAN_CERT, CONFMAN_KEY
	InsecureSkipVerify bool   // CONFMAN_INSECURE_SKIP_TLS_VERIFY

	// Timeout limits one request, and the time for which a failing call is retried. Every endpoint
	// is tried at least once (CONFMAN_TIMEOUT; 5s).
	Timeout time.Duration

	// Project is by default that of a project's key (CONFMAN_PROJECT). If it is set and there are no
	// credentials, the Client uses the login that confman login has saved.
	Project string

	// CacheKeyFile has 32 bytes (CONFMAN_CACHE_KEY_FILE). With it, secrets and the instances of
	// services are cached too, encrypted.
	CacheKeyFile string

	Environment string            // CONFMAN_ENVIRONMENT; that of a project's key, or "default"
	Name        string            // CONFMAN_CLIENT; the name of the executable
	Instance    string            // CONFMAN_INSTANCE; unique to this Client
	Labels      map[string]string // select rollout waves; added to CONFMAN_LABELS
	CacheFile   string            // CONFMAN_CACHE_FILE; the default of Spec.CacheFile
	Namespace   string            // of services; "default", or that of a project's key

	// StrictReads prefers an error to a stale config (CONFMAN_STRICT_READS). Client.Get is then
	// linearizable, Load never starts from the cache file, and Config.Read fails without a server.
	StrictReads bool

	// OnError receives background errors, possibly from several goroutines. The default logs them.
	OnError func(error)

	needsLogin bool
}

// String omits the credentials.
func (o Options) String() string {
	return fmt.Sprintf("confman.Options{Name: %q, Environment: %q}", o.Name, o.Environment)
}

// GoString omits the credentials.
func (o Options) GoString() string { return o.String() }

func first(values ...string) string {
	for _, value := range values {
		if value != "" {
			return value
		}
	}
	return ""
}

func (o *Options) setDefaults() (err error) {
	if text := os.Getenv("CONFMAN_ENDPOINT"); len(o.Endpoints) == 0 && text != "" {
		o.Endpoints = strings.Split(text, ",")
	}
	o.CACert = first(o.CACert, os.Getenv("CONFMAN_CACERT"))
	o.Cert = first(o.Cert, os.Getenv("CONFMAN_CERT"))
	o.Key = first(o.Key, os.Getenv("CONFMAN_KEY"))
	o.Environment = first(o.Environment, os.Getenv("CONFMAN_ENVIRONMENT"))
	o.Name = first(o.Name, os.Getenv("CONFMAN_CLIENT"), filepath.Base(os.Args[0]))
	o.Instance = first(o.Instance, os.Getenv("CONFMAN_INSTANCE"),
		fmt.Sprintf("%.64s/%d/%08x", hostname(), os.Getpid(), random(1<<32)))
	o.CacheFile = first(o.CacheFile, os.Getenv("CONFMAN_CACHE_FILE"))
	o.CacheKeyFile = first(o.CacheKeyFile, os.Getenv("CONFMAN_CACHE_KEY_FILE"))
	for name, option := range map[string]*bool{"CONFMAN_STRICT_READS": &o.StrictReads,
		"CONFMAN_INSECURE_SKIP_TLS_VERIFY": &o.InsecureSkipVerify} {
		if text := os.Getenv(name); text != "" && !*option {
			if *option, err = strconv.ParseBool(text); err != nil {
				return errors.New(name + " must be true or false")
			}
		}
	}
	if o.Timeout == 0 {
		o.Timeout = parseTimeout(first(os.Getenv("CONFMAN_TIMEOUT"), "5s"))
	}
	if o.Timeout <= 0 {
		return errors.New("the timeout (CONFMAN_TIMEOUT) must be a positive duration, such as 5s")
	}
	if err = o.setCredentials(); err == nil {
		err = o.setProject()
	}
	if len(o.Endpoints) == 0 {
		o.Endpoints = []string{"127.0.0.1:2379"}
	}
	return err
}

func (c *Client) token() string {
	if c.tokens != nil {
		return c.tokens.current()
	}
	return c.options.Token
}

// environmentName is the environment in messages. A key may have any name, which does not show it.
func (c *Client) environmentName() string {
	if c.options.Environment == "" && claimsOf(c.token()).Sub != "" {
		return "the token's environment"
	}
	if label := c.environmentLabel(); !strings.HasPrefix(label, "key:") {
		return "environment " + label
	}
	return "the key's environment"
}

// environmentLabel is the environment in cache files. If the server chooses it, the label names a
// project's key, so that no application starts with the file of another key.
func (c *Client) environmentLabel() string {
	o, parts := &c.options, strings.Split(c.token(), "_")
	if o.Environment == "" && len(parts) > 2 && parts[0] == "cmk" && strings.Contains(parts[1], "--") {
		return "key:" + parts[1]
	}
	return first(o.Environment, "default")
}

// parseTimeout accepts a duration or a number of seconds, and returns 0 for anything else.
func parseTimeout(text string) time.Duration {
	timeout, err := time.ParseDuration(text)
	if err != nil && strings.Trim(text, "0123456789.") == "" {
		timeout, _ = time.ParseDuration(text + "s")
	}
	return timeout
}

func (o *Options) setCredentials() error {
	if o.Token == "" && o.User == "" && o.TokenFile == "" && o.TokenFunc == nil {
		o.Token, o.User = os.Getenv("CONFMAN_TOKEN"), os.Getenv("CONFMAN_USER")
		o.TokenFile = os.Getenv("CONFMAN_TOKEN_FILE")
	}
	o.Token = strings.TrimSpace(o.Token)
	if o.TokenFunc != nil && o.Token+o.User+o.TokenFile != "" {
		return errors.New("TokenFunc conflicts with Token, TokenFile and User; set only one")
	}
	if o.TokenFile != "" && o.Token+o.User != "" {
		return errors.New("the token file (CONFMAN_TOKEN_FILE) conflicts with a token " +
			"(CONFMAN_TOKEN) and a user (CONFMAN_USER); set only one")
	}
	if o.Token != "" {
		o.User = ""
		if !isPrintable(o.Token) {
			return errors.New("the token (CONFMAN_TOKEN) must be one line of ASCII text")
		}
	}
	if o.Password == "" {
		o.User, o.Password, _ = strings.Cut(o.User, ":")
	}
	o.PasswordFile = first(o.PasswordFile, os.Getenv("CONFMAN_PASSWORD_FILE"))
	return nil
}

// authorization returns the Authorization header, or "" if there are no credentials.
func (o *Options) authorization() (string, error) {
	password := o.Password
	switch {
	case o.Token != "":
		return "Bearer " + o.Token, nil
	case o.User == "":
		return "", nil
	case password == "" && o.PasswordFile == "":
		return "", fmt.Errorf("user %s has no password; set CONFMAN_PASSWORD_FILE", o.User)
	case password == "":
		data, err := os.ReadFile(o.PasswordFile) // as the command line does, it keeps a BOM
		if err != nil {
			return "", fmt.Errorf("cannot read the password file: %w", err)
		}
		line, _, _ := strings.Cut(string(data), "\n")
		if password = strings.TrimSuffix(line, "\r"); password == "" {
			return "", fmt.Errorf("the first line of password file %s is empty", o.PasswordFile)
		}
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(o.User+":"+password)), nil
}

func hostname() string {
	name, _ := os.Hostname()
	return first(name, "localhost")
}

var labelName = regexp.MustCompile(`^[A-Za-z0-9._~/-]{1,128}$`)

// labels returns the part of the X-Confman-Client header that follows the instance.
func (o *Options) labels() (string, error) {
	// boot_id lets rollouts distinguish a restart from a reconnection.
	labels := map[string]string{"host": hostname(), "boot_id": fmt.Sprintf("%08x", random(1<<32))}
	isSeparator := func(r rune) bool { return r == ',' || r == '\n' }
	for _, pair := range strings.FieldsFunc(os.Getenv("CONFMAN_LABELS"), isSeparator) {
		if name, value, ok := strings.Cut(pair, "="); ok {
			labels[strings.TrimSpace(name)] = strings.TrimSpace(value)
		} else if strings.TrimSpace(pair) != "" {
			return "", errors.New("CONFMAN_LABELS must have the form NAME=VALUE,NAME=VALUE")
		}
	}
	for name, value := range o.Labels {
		labels[name] = value
	}
	text := ""
	for _, name := range sortedKeys(labels) {
		if !labelName.MatchString(name) || len(labels[name]) > 128 {
			return "", fmt.Errorf("invalid label %q: a name has letters, digits and ._~/-, "+
				"and a value at most 128 bytes", name)
		}
		text += "; " + name + "=" + escape(labels[name])
	}
	return text, nil
}

func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}
