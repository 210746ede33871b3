// The printed forms of a Config, which contain no secrets.

package jangbu

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
)

// redactedText replaces a setting that can hold a secret.
const redactedText = "REDACTED"

// redactedConfig is a Config without secrets. It has no methods, so that printing it doesn't recurse.
type redactedConfig Config

// Format prints the settings without the credentials, for every verb of package fmt and for text logs of log/slog.
// Package fmt doesn't call it for an unexported field, so keep a *Config in an unexported field of a printed struct.
func (c Config) Format(state fmt.State, verb rune) {
	fmt.Fprintf(state, fmt.FormatString(state, verb), c.redacted())
}

// MarshalJSON encodes the settings without the credentials, also for JSON logs of log/slog.
func (c Config) MarshalJSON() ([]byte, error) { return json.Marshal(c.redacted()) }

// redacted also hides the paths of files, because a token or PEM text may have been passed instead of a path.
func (c Config) redacted() redactedConfig {
	secrets := []*string{&c.Token, &c.ReadToken, &c.TokenFile, &c.ReadTokenFile, &c.CAFile, &c.CertFile, &c.KeyFile}
	for _, secret := range secrets {
		if *secret != "" {
			*secret = redactedText
		}
	}
	if c.TLS != nil {
		c.TLS = &tls.Config{}
	}
	return redactedConfig(c)
}
