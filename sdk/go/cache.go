package confman

import (
	"bytes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strings"
)

// cacheFile is a last known good file, and whose content the Client expects in it. An empty path
// disables it.
type cacheFile struct {
	path, environment string
	project, subject  string
	prefix            string      // of the configs
	prefixIsUnknown   bool        // it follows from a project that no server has named yet
	key               cipher.AEAD // encrypts the file, unless it is nil
}

func (c *Client) cacheFile(path string) cacheFile {
	f := cacheFile{path: path, environment: c.environmentLabel(), project: c.Project(),
		key: c.cacheKey}
	if claims := claimsOf(c.token()); claims.Sub != "" {
		f.subject = claims.Iss + " " + claims.Sub
	}
	return f
}

func (f cacheFile) plain() cacheFile {
	f.key = nil
	return f
}

func (f cacheFile) secrets() cacheFile {
	f.path += ".secrets"
	return f
}

var errDamaged = errors.New("it is damaged; it will be replaced when a server answers")

// cacheHeader begins every file.
type cacheHeader struct {
	SHA256      json.RawMessage `json:"sha256,omitempty"` // only read; earlier releases wrote none
	Format      int             `json:"format"`
	Environment string          `json:"environment"`
	Project     string          `json:"project,omitempty"`
	Subject     string          `json:"subject,omitempty"` // of the token
}

type cacheContent struct {
	cacheHeader
	Prefix   string `json:"prefix"`
	Revision int64  `json:"revision"`
	Configs  []item `json:"configs"`
}

func (f cacheFile) header() cacheHeader {
	return cacheHeader{nil, 1, f.environment, f.project, f.subject}
}

// write stores only the key of a secret item in the plain file. The encrypted file has everything,
// and is replaced or removed first, so that it is never the older of the two.
func (f cacheFile) write(items []item, revision int64) (err error) {
	if f.path == "" {
		return nil
	}
	content, hasSecrets := cacheContent{f.header(), f.prefix, revision, []item{}}, false
	for _, it := range items {
		if it.Secret {
			it, hasSecrets = item{Key: it.Key, Secret: true}, true
		}
		content.Configs = append(content.Configs, it)
	}
	if f.key == nil || !hasSecrets {
		err = f.secrets().remove()
	} else if err = f.secrets().store(cacheContent{f.header(), f.prefix, revision, items}); err != nil {
		_ = f.secrets().remove() // the first error is reported
	}
	if failure := f.plain().store(content); failure != nil {
		return failure
	}
	return err
}

func (f cacheFile) remove() error {
	if err := os.Remove(f.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("cannot remove cache file: %w", err)
	}
	return nil
}

// dropWithdrawnSecrets keeps a secret that the server no longer gives from coming back.
func (f cacheFile) dropWithdrawnSecrets(server *node) error {
	if f.path == "" || f.key == nil {
		return nil
	}
	stored, _, _ := f.secrets().read() // an unusable file gives nothing back
	for _, it := range stored.Configs {
		if now := server.at(it.Key).item; it.Secret && now != nil && now.Unresolved != nil {
			return f.secrets().remove()
		}
	}
	return nil
}

// store replaces the file atomically.
func (f cacheFile) store(content any) error {
	data, err := json.Marshal(content)
	if err == nil {
		data = fmt.Appendf(checksumHead(data[1:]), "%s\n", data[1:])
	}
	if err == nil && f.key != nil {
		data, err = encrypt(f.key, data)
	}
	if err == nil {
		err = writeAtomically(f.path, data)
	}
	if err != nil {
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

func writeAtomically(path string, data []byte) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp") // mode 0600
	if err != nil {
		return err
	}
	if _, err = file.Write(data); err == nil {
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

// withoutBOM removes the byte order mark that some editors write.
func withoutBOM(data []byte) []byte { return bytes.TrimPrefix(data, []byte("\uFEFF")) }

func readText(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	return withoutBOM(data), err
}

// load parses the file into content, which embeds header, and checks whose file it is.
func (f cacheFile) load(content any, header *cacheHeader) error {
	data, err := os.ReadFile(f.path)
	if err == nil && f.key != nil {
		data, err = decrypt(f.key, data)
	}
	if err != nil {
		return err
	}
	data = withoutBOM(data)
	if json.Unmarshal(data, content) != nil || header.Format != 1 ||
		(header.SHA256 != nil && !checksumMatches(data)) {
		return errDamaged
	}
	differ := func(a, b string) bool { return a != "" && b != "" && a != b }
	if differ(header.Project, f.project) {
		return fmt.Errorf("it is for project %q", header.Project)
	}
	if differ(header.Subject, f.subject) {
		return fmt.Errorf("it is for the subject %q", header.Subject)
	}
	if configs, ok := content.(*cacheContent); ok {
		return f.checkScope(configs)
	}
	if header.Environment != f.environment {
		return fmt.Errorf("it is for environment %q", header.Environment)
	}
	return nil
}

func (f cacheFile) checkScope(content *cacheContent) error {
	if content.Configs == nil || content.Revision < 0 {
		return errDamaged
	}
	if f.prefixIsUnknown {
		f.prefix = prefixOf(content.Project)
	}
	// Earlier releases wrote "default" for an account whose name looks like that of a project's key.
	older := content.Environment == "default" && strings.HasPrefix(f.environment, "key:")
	if (content.Environment != f.environment && !older) || content.Prefix != f.prefix {
		return fmt.Errorf("it is for prefix %q in environment %q", content.Prefix, content.Environment)
	}
	return nil
}

// read returns the stored items sorted by key, and the keys of the secret items that it lacks.
func (f cacheFile) read() (content cacheContent, secrets []string, err error) {
	if err := f.load(&content, &content.cacheHeader); err != nil {
		return cacheContent{}, nil, err
	}
	var items []item
	for _, it := range content.Configs {
		switch {
		case it.Key == "", !strings.HasPrefix(it.Key, content.Prefix), it.Value == nil && !it.Secret:
			return cacheContent{}, nil, errDamaged
		case it.Secret && f.key == nil:
			secrets = append(secrets, it.Key)
		default:
			items = append(items, it)
		}
	}
	sort.Slice(items, func(i, j int) bool { return items[i].Key < items[j].Key })
	content.Configs = items
	return content, secrets, nil
}
