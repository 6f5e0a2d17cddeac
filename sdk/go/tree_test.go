package confman

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"net/http"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// nestAll is the model of node.nest. The items are sorted by key, so a longer key is merged into
// the JSON object of a shorter one.
func nestAll(items []item, prefix string) (map[string]any, error) {
	root, scalars := map[string]any{}, map[string]bool{}
	for _, it := range items {
		value, err := it.decode()
		if err != nil {
			return nil, err
		}
		names := strings.Split(strings.TrimPrefix(it.Key, prefix), "/")
		folder, path := root, prefix
		for _, name := range names[:len(names)-1] {
			if scalars[path+name] {
				return nil, fmt.Errorf("config %s is not a JSON object, so it cannot contain %s; "+
					"rename or delete one of them", path+name, it.Key)
			}
			child, ok := folder[name].(map[string]any)
			if !ok {
				child = map[string]any{}
				folder[name] = child
			}
			folder, path = child, path+name+"/"
		}
		folder[names[len(names)-1]] = value
		_, isObject := value.(map[string]any)
		scalars[it.Key] = !isObject
	}
	return root, nil
}

func TestChangesGiveTheSameAsAFullBinding(t *testing.T) {
	type inner struct{ A, B any }
	type target struct {
		inner
		C     *inner
		Other *struct{ D any } `confman:"c"`
		D     *inner
	}
	names := []string{"a", "b", "c", "c", "d", "D_", "x", ""}
	values := []string{`{}`, `{"a":1}`, `{"b":{"a":2},"d":3}`, `{"c":{}}`, `4`, `null`}
	random, accepted := rand.New(rand.NewSource(1)), 0
	for round := 0; round < 300; round++ {
		tree, model := noConfigs, map[string]item{}
		for step := 0; step < 20; step++ {
			var changes []item
			for n := random.Intn(3); n >= 0; n-- {
				it := item{Key: "app", Value: []byte(values[random.Intn(len(values))])}
				for depth := random.Intn(3); depth >= 0; depth-- {
					it.Key += "/" + names[random.Intn(len(names))]
				}
				model[it.Key] = it
				if keys := sortedKeys(model); random.Intn(3) == 0 {
					changes = append(changes, it)
					it = item{Key: keys[random.Intn(len(keys))], Deleted: true}
					delete(model, it.Key)
				}
				changes = append(changes, it)
			}
			tree = tree.with(changes)
			items := []item{}
			for _, key := range sortedKeys(model) {
				items = append(items, model[key])
			}
			equal(t, tree.items(), items)
			var got, want target
			all, wantErr := nestAll(items, "app/")
			some, err := tree.nest("app/", reflect.TypeOf(got))
			if equal(t, err == nil, wantErr == nil); err == nil {
				equal(t, bind(reflect.ValueOf(&got).Elem(), some, "app/"),
					bind(reflect.ValueOf(&want).Elem(), all, "app/"))
				equal(t, got, want)
				some, _ = tree.nest("app/", nil)
				equal(t, some, any(all))
				accepted++
			}
		}
	}
	equal(t, accepted > 1000, true)
}

func TestLayeredVersionsStayAsTheyWere(t *testing.T) {
	random := rand.New(rand.NewSource(1))
	versions, models := []layered[int]{{}}, []map[string]*int{{}}
	for i := 0; i < 500; i++ {
		key, value, model := fmt.Sprint(random.Intn(100)), new(int), map[string]*int{}
		for key, value := range models[i] {
			model[key] = value
		}
		if model[key] = value; random.Intn(4) == 0 {
			value = nil
			delete(model, key)
		}
		next := versions[i].with(map[string]*int{key: value})
		equal(t, len(next.changesSince(&versions[i])) == 1, models[i][key] != value)
		versions, models = append(versions, next), append(models, model)
	}
	for i, version := range versions {
		visited := 0
		version.each(func(key string, value *int) {
			equal(t, value == models[i][key] && value == version.get(key), true)
			visited++
		})
		equal(t, []int{visited, version.size}, []int{len(models[i]), len(models[i])})
	}
}

func manyConfigs(n int) string {
	values := map[string]int{"n": 1}
	for i := 1; i < n; i++ {
		values[fmt.Sprint("k", i)] = i
	}
	data, _ := json.Marshal(values)
	return string(data)
}

func TestChangeAllocatesNoMoreInALargeSubscription(t *testing.T) {
	allocations := func(n int) float64 {
		s, path := scripted(t, 30000, manyConfigs(n)), filepath.Join(t.TempDir(), "cache")
		config, err := Load(background, s.client, Spec[counter]{Prefix: "app/", CacheFile: path})
		equal(t, err, nil)
		<-s.posts
		revision := 1
		count := testing.AllocsPerRun(50, func() {
			revision++
			s.views <- view(revision, fmt.Sprintf(`{"n": %d}`, revision))
			<-s.posts
		})
		config.Close()
		content, _, err := cacheFile{path: path, environment: "default", prefix: "app/"}.read()
		equal(t, err, nil)
		equal(t, content.Revision, int64(revision))
		return count
	}
	if small, large := allocations(50), allocations(3000); large > 4*small {
		t.Fatalf("%v allocations for each change, beside %v", large, small)
	}
}

func TestDigestIsSentAfterAReconnect(t *testing.T) {
	digests := make(chan string, 10)
	calls := make(chan int, 10)
	options := Options{OnError: func(err error) { t.Error(err) }}
	client := serve(t, options, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			return
		}
		calls <- 1
		isFirst := len(calls) == 1
		digests <- r.URL.Query().Get("digest")
		fmt.Fprint(w, `data: {"type":"welcome","digest":true}`+"\n\n",
			`data: {"type":"flags","full":true,"digest":"d"}`+"\n\n")
		if w.(http.Flusher).Flush(); !isFirst {
			<-r.Context().Done()
		}
	})
	client.Flags(background)
	equal(t, []string{<-digests, <-digests}, []string{"", "d"})
}

func TestDelayedWriteOfFlagsDoesNotNameALaterKey(t *testing.T) {
	cache := filepath.Join(t.TempDir(), "cache")
	client := &Client{options: Options{CacheFile: cache, Token: "cmk_app--staging_x"}}
	f := &Flags{client: client, stream: &stream{cacheFile: cache}}
	f.stream.saver.notBefore = time.Now().Add(time.Hour)
	f.set.Store(&flagSet{})
	f.save()
	client.options.Token = "cmk_app--prod_x"
	f.stream.saver.flush()
	_, err := f.read()
	fails(t, err, `it is for environment "key:app--staging"`)
}
