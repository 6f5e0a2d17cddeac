package confman

import (
	"bytes"
	"crypto/sha256"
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

var errDamaged = errors.New("it is damaged; it will be replaced when a server answers")

// cacheHeader begins the files of both configs and flags.
type cacheHeader struct {
	SHA256      json.RawMessage `json:"sha256,omitempty"` // only read; earlier releases wrote none
	Format      int             `json:"format"`
	Environment string          `json:"environment"`
}

type cacheContent struct {
	cacheHeader
	Prefix   string `json:"prefix"`
	Revision int64  `json:"revision"`
	Configs  []item `json:"configs"`
}

func (f cacheFile) header() cacheHeader { return cacheHeader{nil, 1, f.environment} }

// write replaces the file atomically. Of a secret item it stores only the key.
func (f cacheFile) write(items []item, revision int64) error {
	if f.path == "" {
		return nil
	}
	content := cacheContent{f.header(), f.prefix, revision, []item{}}
	for _, it := range items {
		if it.Secret {
			it = item{Key: it.Key, Secret: true}
		}
		content.Configs = append(content.Configs, it)
	}
	return f.store(content)
}

func (f cacheFile) store(content any) error {
	if err := writeAtomically(f.path, content); err != nil {
		return fmt.Errorf("cannot write cache file %s: %w", f.path, err)
	}
	return nil
}

// checksumHead returns the beginning of a file: a first member that has the checksum of the rest.
func checksumHead(rest []byte) []byte {
	return fmt.Appendf(nil, `{"sha256":"%x",`, sha256.Sum256(rest))
}

func checksumMatches(data []byte) bool {
	data, size := bytes.TrimSpace(data), len(checksumHead(nil))
	return len(data) > size && bytes.Equal(data[:size], checksumHead(data[size:]))
}

func writeAtomically(path string, content any) error {
	data, err := json.Marshal(content)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp") // mode 0600
	if err != nil {
		return err
	}
	if _, err = fmt.Fprintf(file, "%s%s\n", checksumHead(data[1:]), data[1:]); err == nil {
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

// load parses the file into content, which embeds header.
func (f cacheFile) load(content any, header *cacheHeader) error {
	data, err := readText(f.path)
	if err == nil && (json.Unmarshal(data, content) != nil || header.Format != 1 ||
		(header.SHA256 != nil && !checksumMatches(data))) {
		return errDamaged
	}
	return err
}

// read returns the stored items sorted by key, and the keys of the secret items that it lacks.
func (f cacheFile) read() (items []item, secrets []string, revision int64, err error) {
	var content cacheContent
	if err := f.load(&content, &content.cacheHeader); err != nil {
		return nil, nil, 0, err
	}
	if content.Configs == nil || content.Revision < 0 {
		return nil, nil, 0, errDamaged
	}
	// Earlier releases wrote "default" for an account whose name looks like that of a project's key.
	older := content.Environment == "default" && strings.HasPrefix(f.environment, "key:")
	if (content.Environment != f.environment && !older) || content.Prefix != f.prefix {
		return nil, nil, 0, fmt.Errorf("it is for prefix %q in environment %q",
			content.Prefix, content.Environment)
	}
	for _, it := range content.Configs {
		switch {
		case it.Key == "", !strings.HasPrefix(it.Key, f.prefix), it.Value == nil && !it.Secret:
			return nil, nil, 0, errDamaged
		case it.Secret:
			secrets = append(secrets, it.Key)
		default:
			items = append(items, it)
		}
	}
	sort.Slice(items, func(i, j int) bool { return items[i].Key < items[j].Key })
	return items, secrets, content.Revision, nil
}
