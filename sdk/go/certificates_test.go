package confman

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
)

func newPair(t *testing.T) (cert, key []byte) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	equal(t, err, nil)
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert, err = x509.CreateCertificate(rand.Reader, template, template, public, private)
	equal(t, err, nil)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	equal(t, err, nil)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func TestUnusableCertificateFilesKeepThePreviousOnes(t *testing.T) {
	folder := t.TempDir()
	o := &Options{CACert: filepath.Join(folder, "ca"), Cert: filepath.Join(folder, "cert"),
		Key: filepath.Join(folder, "key")}
	write := func(ca, cert, key []byte) {
		for path, data := range map[string][]byte{o.CACert: ca, o.Cert: cert, o.Key: key} {
			equal(t, os.WriteFile(path, data, 0o600), nil)
		}
	}
	oldCert, oldKey := newPair(t)
	write(oldCert, oldCert, oldKey)
	files, err := loadCertificates(o)
	equal(t, err, nil)
	old := files.current()
	cert, key := newPair(t)
	cut := []byte(string(cert) + string(oldCert[:100]))
	for _, state := range [][3][]byte{{nil, cert, oldKey}, {cut, cut, key}, {oldCert, cert, key[:50]}} {
		write(state[0], state[1], state[2])
		equal(t, files.current() == old, true)
	}
	write(cert, cert, key)
	block, _ := pem.Decode(cert)
	equal(t, files.current().Certificates[0].Certificate[0], block.Bytes)
	equal(t, files.current().RootCAs.Equal(old.RootCAs), false)
}
