package jangbu

import (
	"os"
	"strings"
	"sync"
	"time"
)

// tokenAgeMax is how long a token from a file is used before the file is read again.
const tokenAgeMax = time.Second

// token is a bearer token: a fixed text, the last valid content of a file, or none.
type token struct {
	setting string // the field of Config, for errors
	path    string

	mu     sync.Mutex
	text   string
	readAt time.Time
}

// loadTokens returns the tokens for the voters and for the read endpoints.
func loadTokens(config *Config) (own, read *token, err error) {
	if own, err = loadToken("Token", config.Token, config.TokenFile); err != nil {
		return nil, nil, err
	}
	if read, err = loadToken("ReadToken", config.ReadToken, config.ReadTokenFile); err != nil {
		return nil, nil, err
	}
	if len(config.ReadEndpoints) == 0 {
		return own, read, nil
	}
	if own.text == "" && read.text != "" {
		return nil, nil, invalid(read.setting, "can be set only if the client also has its own token")
	}
	if own.text != "" && (read.text == "" || read.text == own.text) {
		return nil, nil, invalid(read.setting, "must be a separate token with only the reader role, "+
			"because a read replica could replay the client's own token against a voter")
	}
	return own, read, nil
}

func loadToken(setting, text, path string) (*token, error) {
	switch {
	case text != "" && path != "":
		return nil, invalid(setting+"File", "can't be combined with %s", setting)
	case path != "":
		loaded := &token{setting: setting + "File", path: path}
		return loaded, loaded.readFile()
	case text != "":
		fixed := &token{setting: setting}
		return fixed, fixed.set(text)
	}
	return &token{setting: setting}, nil
}

// get returns the token, or "" if there is none. It reads the file again if the last read is ageMax ago.
func (t *token) get(ageMax time.Duration) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.path != "" && time.Since(t.readAt) >= ageMax {
		_ = t.readFile() // A file that is being replaced may be missing or empty. The last token is kept.
	}
	return t.text
}

func (t *token) readFile() error {
	t.readAt = time.Now()
	// Reading a pipe could block for ever.
	if info, err := os.Stat(t.path); err == nil && !info.Mode().IsRegular() {
		return invalid(t.setting, "is not a regular file")
	}
	content, err := os.ReadFile(t.path)
	if err != nil {
		return unreadable(t.setting, err)
	}
	return t.set(string(content))
}

func (t *token) set(text string) error {
	text = strings.TrimSpace(text)
	if text == "" || !isVisibleASCII(text) {
		return invalid(t.setting, "is empty, or contains characters that aren't valid in a token")
	}
	t.text = text
	return nil
}

// isVisibleASCII reports whether a text is safe in the head of a request.
func isVisibleASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '!' || r > '~' })
}
