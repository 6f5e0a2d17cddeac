package confman

// This file finds the Client's project, and the developer's login for it.

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const notLoggedIn = `{"code":"auth_failed","detail":"you are not logged in, or your login has ` +
	"ended; run `confman login`, or set CONFMAN_TOKEN to a key of the project\"}"

var projectName = regexp.MustCompile(`^[a-z0-9-]{0,32}$`)

// Project returns Options.Project, or else the project of the Client's key, once a server or a
// cache file has named it.
func (c *Client) Project() string {
	if project := c.project.Load(); project != nil {
		return *project
	}
	return ""
}

// adoptProject takes the project from a cache file, unless it is known.
func (c *Client) adoptProject(project string) {
	if project != "" {
		c.project.CompareAndSwap(nil, &project)
	}
}

func prefixOf(project string) string {
	if project == "" {
		return ""
	}
	return project + "/"
}

// login is what confman login has saved.
type login struct {
	Context, Endpoint, Token string
	Addresses                []string
	CACert, Cert, Key        string
	SkipVerify               bool `json:"insecure_skip_tls_verify"`
}

// findLogin returns nil also if the file is missing or malformed. endpoint is the first one that is
// configured, if any.
func findLogin(endpoint string) *login {
	folder, home := os.Getenv("XDG_CONFIG_HOME"), os.Getenv("HOME")
	if folder+home == "" {
		return nil
	}
	var file struct{ Logins []login }
	data, err := os.ReadFile(filepath.Join(first(folder, home+"/.config"), "confman", "logins.json"))
	if err != nil || json.Unmarshal(data, &file) != nil {
		return nil
	}
	wanted := strings.TrimPrefix(strings.TrimPrefix(endpoint, "http://"), "https://")
	for i, saved := range file.Logins {
		matches := wanted == ""
		for _, address := range saved.Addresses {
			matches = matches || address == wanted
		}
		if matches && saved.Endpoint != "" && saved.Context == os.Getenv("CONFMAN_CONTEXT") {
			return &file.Logins[i]
		}
	}
	return nil
}

// setProject uses a login only if there are no other credentials. The login replaces the endpoints,
// so that its token goes to no other server.
func (o *Options) setProject() error {
	o.Project = first(o.Project, os.Getenv("CONFMAN_PROJECT"))
	if !projectName.MatchString(o.Project) {
		return errors.New("the project (CONFMAN_PROJECT) has up to 32 lower-case letters, " +
			"digits and -")
	}
	o.needsLogin = o.Project != "" && o.TokenFunc == nil && o.Token+o.TokenFile+o.User+o.Cert == ""
	if !o.needsLogin {
		return nil
	}
	endpoint := strings.TrimSpace(first(o.Endpoints...))
	saved := findLogin(endpoint)
	if saved == nil {
		return nil
	}
	o.Endpoints, o.Cert, o.Key = strings.Split(saved.Endpoint, ","), saved.Cert, saved.Key
	// A login without TLS settings may rely on the variables, so it must not switch TLS off.
	if saved.CACert != "" || saved.SkipVerify {
		o.CACert, o.InsecureSkipVerify = saved.CACert, saved.SkipVerify
	}
	if saved.Token != "" {
		o.TokenFunc = func(context.Context) (string, error) {
			now := findLogin(endpoint)
			if now != nil && now.Token != "" && now.Endpoint == saved.Endpoint {
				saved = now
			}
			return saved.Token, nil
		}
	}
	return nil
}
