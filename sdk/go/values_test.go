package confman

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "CONFMAN_") {
			os.Unsetenv(name)
		}
	}
	os.Exit(m.Run())
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func fails(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) ||
		strings.Contains(err.Error(), "hunter") {
		t.Fatalf("got error %v, want one with %q and without the secret", err, text)
	}
}

// itemsOf turns a JSON object into items below app/.
func itemsOf(object string) (items []item) {
	var values map[string]json.RawMessage
	if err := json.Unmarshal([]byte(object), &values); err != nil {
		panic(err)
	}
	for _, key := range sortedKeys(values) {
		items = append(items, item{Key: "app/" + key, Value: values[key]})
	}
	return items
}

func bound[T any](object string) (result T, err error) {
	tree, err := noConfigs.with(itemsOf(object)).nest("app/", reflect.TypeOf(&result).Elem())
	if err == nil {
		err = bind(reflect.ValueOf(&result).Elem(), tree, "app/")
	}
	return result, err
}

type embedded struct{ Debug bool }

type Shared struct{ Zone string }

type everything struct {
	embedded
	*Shared
	MaxConns uint8
	Big      int64 `confman:"id"`
	Ratio    float64
	Retry    time.Duration `default:"250ms"`
	Address  net.IP
	Ports    []int
	Limits   map[string]int
	Extra    any
	Optional *struct{ N int }
	Skipped  string `confman:"-"`
	DB       struct {
		Host string `default:"localhost"`
		Port int
	}
}

func TestBind(t *testing.T) {
	got, err := bound[everything](`{"debug": "true", "max-conns": "7", "id": 9007199254740993,
		"ratio": 0.5, "address": "10.0.0.1", "ports": "[1, 2.0]", "limits/a": 1, "skipped": "x",
		"limits/b": null,
		"extra": [9007199254740993, 1.5], "db": {"port": 1}, "db/port": 2, "other": 1,
		"zone": "a"}`)
	want := everything{embedded: embedded{true}, MaxConns: 7, Big: 9007199254740993, Ratio: 0.5,
		Retry: 250 * time.Millisecond, Address: net.ParseIP("10.0.0.1"), Ports: []int{1, 2},
		Limits: map[string]int{"a": 1}, Extra: []any{int64(9007199254740993), 1.5}}
	want.Shared = &Shared{"a"}
	want.DB.Host, want.DB.Port = "localhost", 2
	equal(t, err, nil)
	equal(t, got, want)
}

func TestBindErrorsNameTheKey(t *testing.T) {
	for object, text := range map[string]string{
		`{"db/port": "hunter2"}`:          "app/db/port must be an integer",
		`{"id": 1.5}`:                     "app/id must be an integer",
		`{"max_conns": 256}`:              "app/max_conns must be an integer that fits uint8",
		`{"ratio": 9007199254740993}`:     "app/ratio must be a number",
		`{"ratio": "NaN"}`:                "app/ratio must be a number",
		`{"retry": 5}`:                    "app/retry must be a duration",
		`{"address": "hunter2"}`:          "app/address must be a valid net.IP",
		`{"ports": [1, true]}`:            "app/ports[1]",
		`{"ports": [1, null]}`:            "app/ports[1] must be a value",
		`{"db": 1}`:                       "app/db must be a folder",
		`{"db/host/x": 1}`:                "app/db/host must be a string",
		`{"db": 1, "db/a/b": 2}`:          "JSON object, so it cannot contain app/db/a/b",
		`{"maxconns": 1, "max_conns": 2}`: "app/max_conns and app/maxconns",
	} {
		_, err := bound[everything](object)
		fails(t, err, text)
	}
	_, err := bound[struct {
		DB struct {
			URL string `confman:",required"`
		}
	}](`{}`)
	fails(t, err, "app/db/url is missing")
}

func TestRedact(t *testing.T) {
	secrets := []item{{Key: "app/url", Secret: true, Value: []byte(`["pg://u:hunter2@h", "a\"b"]`)}}
	err := redact(fmt.Errorf("url pg://u:hunter2@h has hunter2 and %q", `a"b`), secrets)
	equal(t, err.Error(), `url [secret] has [secret] and "[secret]"`)
	equal(t, redact(errors.New("bad HUNTE..."), secrets).Error(), "bad [secret]...")
	equal(t, errors.Is(redact(os.ErrClosed, secrets), os.ErrClosed), true)
}

func TestReadMessage(t *testing.T) {
	reader := bufio.NewReader(strings.NewReader(": ping\n\n" + `data: {"id":"x","type":"later"}` +
		"\n\ndata: {\"type\":\"view\",\r\ndata:\"revision\":4}\r\n\r\ndata: {\"type\":\"view\"}\n"))
	m, err := readMessage(reader, "view")
	equal(t, err, nil)
	equal(t, m.Revision, int64(4))
	_, err = readMessage(reader, "view")
	fails(t, err, "lost")
}

func TestCacheFile(t *testing.T) {
	file := cacheFile{path: filepath.Join(t.TempDir(), "cache"), environment: "prod", prefix: "app/"}
	stored := itemsOf(`{"n": 9007199254740993, "null": null, "password": "hunter2"}`)
	stored[2].Secret = true
	equal(t, file.write(stored, 7), nil)
	data, _ := os.ReadFile(file.path)
	equal(t, strings.Contains(string(data), "hunter2"), false)
	content, secrets, err := file.read()
	equal(t, []any{content.Configs, secrets, content.Revision, err},
		[]any{stored[:2], []string{"app/password"}, int64(7), nil})
	equal(t, os.WriteFile(file.path, append([]byte("\uFEFF"), data...), 0o600), nil)
	_, _, err = cacheFile{path: file.path, environment: "test", prefix: "app/"}.read()
	fails(t, err, `environment "prod"`)
	equal(t, os.WriteFile(file.path, []byte("{"+string(data[len(checksumHead(nil)):])), 0o600), nil)
	content, _, err = file.read() // the form of earlier releases
	equal(t, []any{content.Configs, err}, []any{stored[:2], nil})
	edited := strings.Replace(string(data), "9007199254740993", "9007199254740994", 1)
	for _, damaged := range []string{"", "null", `{"format":2,"configs":[]}`, edited} {
		equal(t, os.WriteFile(file.path, []byte(damaged), 0o600), nil)
		_, _, err = file.read()
		fails(t, err, "damaged")
	}
}

func TestPasswordIsTheFirstLine(t *testing.T) {
	options := Options{User: "a", PasswordFile: filepath.Join(t.TempDir(), "password")}
	for _, text := range []string{"b", "b\n", "b\r\n", "b\nnote\n"} {
		equal(t, os.WriteFile(options.PasswordFile, []byte(text), 0o600), nil)
		header, err := options.authorization()
		equal(t, []any{header, err}, []any{"Basic YTpi", nil})
	}
	equal(t, os.WriteFile(options.PasswordFile, []byte("\uFEFFb\n"), 0o600), nil)
	header, err := options.authorization()
	equal(t, []any{header, err}, []any{"Basic YTrvu79i", nil}) // with the byte order mark
	equal(t, os.WriteFile(options.PasswordFile, []byte("\nhunter2"), 0o600), nil)
	_, err = options.authorization()
	fails(t, err, "is empty")
}

func TestEndpoints(t *testing.T) {
	t.Setenv("CONFMAN_ENDPOINT", "a, [::1],b:1,https://c/, ")
	c, err := New(Options{})
	equal(t, err, nil)
	var bases []string
	for _, e := range c.endpoints {
		bases = append(bases, e.base)
	}
	equal(t, bases, []string{"http://a:2379", "http://[::1]:2379", "http://b:1", "https://c"})
	_, err = New(Options{Endpoints: []string{""}})
	fails(t, err, "is empty")
}

func TestOptions(t *testing.T) {
	for name, value := range map[string]string{"ENDPOINT": "http://u:hunter2@h", "TIMEOUT": "soon",
		"LABELS": "a", "USER": "ann", "TOKEN": "hunter2\nx", "INSECURE_SKIP_TLS_VERIFY": "maybe"} {
		t.Setenv("CONFMAN_"+name, value)
		_, err := New(Options{})
		fails(t, err, "CONFMAN_")
		t.Setenv("CONFMAN_"+name, "")
	}
	t.Setenv("CONFMAN_TOKEN", "t")
	t.Setenv("CONFMAN_TIMEOUT", "30")
	t.Setenv("CONFMAN_LABELS", "zone=a b, tier=x")
	c, err := New(Options{User: "ann:hunter2", Labels: map[string]string{"tier": "y"}})
	equal(t, err, nil)
	o := c.options
	equal(t, []any{o.Token, o.User, o.Password, o.Timeout},
		[]any{"", "ann", "hunter2", 30 * time.Second})
	equal(t, strings.HasSuffix(c.identity(1), "; tier=y; zone=a%20b"), true)
	equal(t, strings.Contains(fmt.Sprintf("%v %+v %#v %#v", c, o, c, o), "hunter2"), false)
	equal(t, backoff(1) < 100*time.Millisecond && backoff(5000) < 5*time.Second, true)
}
