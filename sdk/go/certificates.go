package confman

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"sync"
)

// certificates gives each new connection the TLS settings of the files as they are then.
type certificates struct {
	options *Options

	mu       sync.Mutex
	config   *tls.Config // is replaced, never modified
	ca, pair []byte      // the contents that config was made from
}

// loadCertificates returns a nil config if no TLS option is set.
func loadCertificates(o *Options) (*certificates, error) {
	c := &certificates{options: o}
	if o.CACert == "" && o.Cert == "" && o.Key == "" && !o.InsecureSkipVerify {
		return c, nil
	}
	c.config = &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: o.InsecureSkipVerify}
	if err := c.readCA(); err != nil {
		return nil, err
	}
	return c, c.readPair()
}

// isCutShort detects a half-written file. The PEM parser would accept its complete blocks.
func isCutShort(pem []byte) bool { return bytes.Count(pem, []byte("-----"))%4 != 0 }

func (c *certificates) readCA() error {
	path := c.options.CACert
	if path == "" {
		return nil
	}
	pem, err := readText(path)
	if err != nil {
		return fmt.Errorf("cannot read the CA certificates: %w", err)
	}
	if c.ca != nil && (bytes.Equal(pem, c.ca) || isCutShort(pem)) {
		return nil
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		return fmt.Errorf("%s contains no PEM certificate", path)
	}
	c.config = c.config.Clone()
	c.config.RootCAs, c.ca = pool, pem
	return nil
}

func (c *certificates) readPair() error {
	o := c.options
	if o.Cert == "" && o.Key == "" {
		return nil
	}
	var key []byte
	var pair tls.Certificate
	cert, err := readText(o.Cert)
	if err == nil {
		key, err = readText(o.Key)
	}
	both := bytes.Join([][]byte{cert, key}, nil)
	if c.pair != nil && (bytes.Equal(both, c.pair) || isCutShort(cert)) {
		return nil
	}
	if err == nil {
		pair, err = tls.X509KeyPair(cert, key)
	}
	if err != nil {
		return fmt.Errorf("cannot load certificate %q with key %q: %w", o.Cert, o.Key, err)
	}
	c.config = c.config.Clone()
	c.config.Certificates, c.pair = []tls.Certificate{pair}, both
	return nil
}

// current keeps the previous settings for files that are unusable, as they are during a renewal.
func (c *certificates) current() *tls.Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = c.readCA(), c.readPair()
	return c.config
}

// sessions keeps the TLS session of one endpoint. A session stands for the certificates of its
// handshake, so it is dropped when they change.
type sessions struct {
	mu     sync.Mutex
	config *tls.Config
	cache  tls.ClientSessionCache
}

// addTo returns a copy of config that resumes the last session.
func (s *sessions) addTo(config *tls.Config) *tls.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config != config {
		s.config, s.cache = config, tls.NewLRUClientSessionCache(1)
	}
	config = config.Clone()
	config.ClientSessionCache = s.cache
	return config
}

// attach makes the endpoint's connections use the current settings.
func (c *certificates) attach(e *endpoint) {
	last := &sessions{}
	if c.config == nil {
		e.transport.TLSClientConfig = last.addTo(&tls.Config{MinVersion: tls.VersionTLS12})
		return
	}
	e.transport.DialTLSContext = func(ctx context.Context, network, address string,
	) (net.Conn, error) {
		conn, err := e.transport.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		config := last.addTo(c.current())
		config.ServerName, _, _ = net.SplitHostPort(address)
		ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
		defer cancel()
		secure := tls.Client(conn, config)
		if err := secure.HandshakeContext(ctx); err != nil {
			conn.Close()
			return nil, fmt.Errorf("the TLS handshake failed: %w", err)
		}
		return secure, nil
	}
}
