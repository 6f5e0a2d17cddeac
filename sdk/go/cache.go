package confman

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"
)

// cacheFile is the last known good file. An empty path disables it.
type cacheFile struct{ path, environment, prefix string }

type cacheContent struct {
	Format      int    `json:"format"`
	Environment string `json:"environment"`
	Prefix      string `json:"prefix"`
	Revision    int64  `json:"revision"`
	Configs     []item `json:"configs"`
}

// write replaces the file atomically. Of a secret item it stores only the key.
func (f cacheFile) write(items []item, revision int64) error {
	if f.path == "" {
		return nil
	}
	content := cacheContent{1, f.environment, f.prefix, revision, []item{}}
	for _, it := range items {
		if it.Secret {
			it = item{Key: it.Key, Secret: true}
		}
		content.Configs = append(content.Configs, it)
	}
	if err := writeAtomically(f.path, content); err != nil {
		return fmt.Errorf("cannot write cache file %s: %w", f.path, err)
	}
	return nil
}

func writeAtomically(path string, content cacheContent) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp") // mode 0600
	if err != nil {
		return err
	}
	if err = json.NewEncoder(file).Encode(content); err == nil {
		err = file.Sync()
	}
	if closeErr := file.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(file.Name(), path)
	}
	if err != nil {
		os.Remove(file.Name())
	}
	return err
}

// readText reads a file without the byte order mark that some editors write.
func readText(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	return bytes.TrimPrefix(data, []byte("\uFEFF")), err
}

// read returns the stored items sorted by key, and the keys of the secret items that it lacks.
func (f cacheFile) read() (items []item, secrets []string, revision int64, err error) {
	data, err := readText(f.path)
	if err != nil {
		return nil, nil, 0, err
	}
	var content cacheContent
	damaged := errors.New("it is damaged; it will be replaced when a server answers")
	if json.Unmarshal(data, &content) != nil || content.Format != 1 || content.Configs == nil ||
		content.Revision < 0 {
		return nil, nil, 0, damaged
	}
	if content.Environment != f.environment || content.Prefix != f.prefix {
		return nil, nil, 0, fmt.Errorf("it is for prefix %q in environment %q",
			content.Prefix, content.Environment)
	}
	for _, it := range content.Configs {
		switch {
		case it.Key == "", !strings.HasPrefix(it.Key, f.prefix), it.Value == nil && !it.Secret:
			return nil, nil, 0, damaged
		case it.Secret:
			secrets = append(secrets, it.Key)
		default:
			items = append(items, it)
		}
	}
	sort.Slice(items, func(i, j int) bool { return items[i].Key < items[j].Key })
	return items, secrets, content.Revision, nil
}
