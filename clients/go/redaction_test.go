package jangbu

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestAPrintedConfigHasNoSecrets(t *testing.T) {
	const secret = "hunter2"
	config := Config{
		Nodes:         []string{"seoul:7403"},
		Token:         secret,
		TokenFile:     secret,
		ReadToken:     secret,
		ReadTokenFile: secret,
		CAFile:        secret,
		CertFile:      secret,
		KeyFile:       secret,
		TLS:           &tls.Config{Certificates: []tls.Certificate{{PrivateKey: secret}}},
	}
	for _, value := range []any{config, &config, []Config{config}, map[string]Config{"ledger": config}} {
		encoded, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		var textLog, jsonLog strings.Builder
		slog.New(slog.NewTextHandler(&textLog, nil)).Info("starting", "config", value)
		slog.New(slog.NewJSONHandler(&jsonLog, nil)).Info("starting", "config", value)
		forms := []string{string(encoded), textLog.String(), jsonLog.String()}
		for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
			forms = append(forms, fmt.Sprintf(verb, value))
		}
		for _, printed := range forms {
			if strings.Contains(printed, secret) || !strings.Contains(printed, "seoul:7403") {
				t.Errorf("a %T is printed as %s", value, printed)
			}
		}
	}
}

func TestAnErrorAboutACredentialFileOmitsItsPath(t *testing.T) {
	nodes := []string{"127.0.0.1:1"}
	for _, secret := range []string{"hunter2", strings.Repeat("hunter2", 1000), "hunter2\x00"} {
		for field, config := range map[string]Config{
			"TokenFile":     {Nodes: nodes, TokenFile: secret},
			"ReadTokenFile": {Nodes: nodes, ReadTokenFile: secret},
			"CAFile":        {Nodes: nodes, CAFile: secret},
			"CertFile":      {Nodes: nodes, CertFile: secret},
			"KeyFile":       {Nodes: nodes, KeyFile: secret},
		} {
			_, err := NewClient(config)
			expectInvalid(t, err, field)
			if printed := fmt.Sprintf("%v %#v", err, err); strings.Contains(printed, "hunter2") {
				t.Errorf("the error repeats %s: %s", field, printed)
			}
		}
	}
}
