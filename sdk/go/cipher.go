package confman

// This file has the cache key, and the encryption of cache files with AES-256-GCM.

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"strings"
)

const (
	cacheKeySize = 32
	cachePurpose = "confman sdk cache 1"
)

// isPrivate allows the group where Kubernetes and systemd use it to give a secret to a process.
func isPrivate(path string, info os.FileInfo) bool {
	if runtime.GOOS == "windows" {
		return true
	}
	folder := os.Getenv("CREDENTIALS_DIRECTORY")
	isCredential := folder != "" && strings.HasPrefix(path, folder+"/") &&
		!strings.Contains(path, "/../")
	uid := reflect.ValueOf(info.Sys()).Elem().FieldByName("Uid") // the type depends on the system
	if isCredential || (uid.IsValid() && uid.IsZero()) {
		return info.Mode()&0o037 == 0
	}
	return info.Mode()&0o077 == 0
}

// readCacheKey accepts the same files as confman run --cache-key-file. It returns nil for no path.
func readCacheKey(path string) (cipher.AEAD, error) {
	if path == "" {
		return nil, nil
	}
	var key []byte
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		err = errors.New("it is not a regular file")
	} else if err == nil {
		key, err = os.ReadFile(path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the cache key file %s: %w", path, err)
	}
	if !isPrivate(path, info) {
		return nil, fmt.Errorf("other users can access the cache key file %s "+
			"(chmod 600, or 440 if root owns it)", path)
	}
	switch text := strings.TrimSuffix(string(key), "\n"); len(text) {
	case hex.EncodedLen(cacheKeySize):
		key, err = hex.DecodeString(text)
	case base64.StdEncoding.EncodedLen(cacheKeySize):
		key, err = base64.StdEncoding.DecodeString(text)
	}
	if err != nil || len(key) != cacheKeySize {
		return nil, fmt.Errorf("the cache key file %s must have 32 bytes, as they are, "+
			"in hexadecimal or in base64", path)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

func encrypt(key cipher.AEAD, data []byte) ([]byte, error) {
	nonce := make([]byte, key.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		return nil, err
	}
	return key.Seal(nonce, nonce, data, []byte(cachePurpose)), nil
}

func decrypt(key cipher.AEAD, box []byte) ([]byte, error) {
	if size := key.NonceSize(); len(box) >= size {
		if data, err := key.Open(nil, box[:size], box[size:], []byte(cachePurpose)); err == nil {
			return data, nil
		}
	}
	return nil, errors.New("it is damaged, or was written with another key")
}
