// The TLS settings of new connections, which are rebuilt when the CA, the certificate or the key changes on disk.

package jangbu

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
	"sync"
	"time"
)

// tlsAgeMax is how long TLS settings are used before their files are read again.
const tlsAgeMax = time.Second

// tlsSource has the TLS settings from the last usable contents of a client's files.
type tlsSource struct {
	base                      *tls.Config
	caFile, certFile, keyFile string

	mu       sync.Mutex
	contents tlsContents
	settings *tls.Config
	readAt   time.Time
}

// tlsContents has the contents of the files, in PEM.
type tlsContents struct{ ca, certificate, key string }

func loadTLS(config *Config) (*tlsSource, error) {
	base := cmp.Or(config.TLS, &tls.Config{}).Clone()
	base.NextProtos = []string{"http/1.1"}
	source := &tlsSource{base: base, caFile: config.CAFile, certFile: config.CertFile, keyFile: config.KeyFile}
	return source, source.load()
}

// get returns the same settings until a file changes. It reads the files again if the last read is ageMax ago.
func (s *tlsSource) get(ageMax time.Duration) *tls.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.readAt) >= ageMax {
		s.readAt = time.Now()
		if !s.hasSpecialFile() {
			_ = s.load() // Files that are being replaced may be missing or may not match. The last settings are kept.
		}
	}
	return s.settings
}

// hasSpecialFile reports whether any file isn't a regular file. Reading a pipe again could block indefinitely.
func (s *tlsSource) hasSpecialFile() bool {
	for _, path := range []string{s.caFile, s.certFile, s.keyFile} {
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			return true
		}
	}
	return false
}

func (s *tlsSource) load() error {
	ca, caErr := readPEM("CAFile", s.caFile)
	certificate, certificateErr := readPEM("CertFile", s.certFile)
	key, keyErr := readPEM("KeyFile", s.keyFile)
	if err := cmp.Or(caErr, certificateErr, keyErr); err != nil {
		return err
	}
	contents := tlsContents{ca, certificate, key}
	if s.settings != nil && contents == s.contents {
		return nil
	}
	settings, err := s.parse(contents)
	if err != nil {
		return err
	}
	if s.settings != nil && settings.ClientSessionCache != nil {
		// A resumed session would keep the old certificate.
		settings.ClientSessionCache = tls.NewLRUClientSessionCache(0)
	}
	s.contents = contents
	s.settings = settings
	return nil
}

func (s *tlsSource) parse(contents tlsContents) (*tls.Config, error) {
	settings := s.base.Clone()
	if s.caFile != "" {
		settings.RootCAs = x509.NewCertPool()
		if !settings.RootCAs.AppendCertsFromPEM([]byte(contents.ca)) {
			return nil, invalid("CAFile", "the file doesn't contain a PEM certificate")
		}
	}
	if s.certFile != "" || s.keyFile != "" {
		certificate, err := tls.X509KeyPair([]byte(contents.certificate), []byte(contents.key))
		if err != nil {
			return nil, invalid("CertFile", "failed to load the key pair with KeyFile: %v", err)
		}
		settings.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &certificate, nil
		}
	}
	return settings, nil
}

// readPEM returns a file's content, or "" if the setting is empty.
func readPEM(setting, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return "", unreadable(setting, err)
	}
	// The parsers would silently skip the last certificate of a half-written file.
	text := string(content)
	if strings.Count(text, "-----BEGIN ") != strings.Count(text, "-----END ") {
		return "", invalid(setting, "the file is incomplete")
	}
	return text, nil
}
