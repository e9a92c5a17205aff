package raftlock

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func setVariables(t *testing.T, variables map[string]string) {
	for _, name := range strings.Fields("HTTP_ENDPOINTS TIMEOUT TLS_CA TLS_CERT TLS_KEY ACCESS_KEY ACCESS_KEY_FILE") {
		t.Setenv("RAFTLOCK_"+name, variables[name])
	}
}

// saveAsNotepad writes a file with a byte order mark and CRLF.
func saveAsNotepad(t *testing.T, path, text string) string {
	is(t, os.WriteFile(path, []byte("\ufeff"+strings.ReplaceAll(text+"\n", "\n", "\r\n")), 0o600), nil)
	return path
}

func TestOptionsOverrideTheEnvironment(t *testing.T) {
	setVariables(t, map[string]string{"HTTP_ENDPOINTS": " a:1, https://[::1]:2/ ,", "TIMEOUT": "2.5", "ACCESS_KEY": "k\n"})
	var settings config
	WithAccessKey("other")(&settings)
	is(t, settings.complete(), nil)
	equal(t, strings.Join(settings.endpoints, " "), "http://a:1 https://[::1]:2")
	equal(t, settings.timeout, 2500*time.Millisecond)
	equal(t, settings.key.get(0), "other")
}

func TestBadSettingsAreRefusedWithoutShowingSecrets(t *testing.T) {
	notPEM := saveAsNotepad(t, filepath.Join(t.TempDir(), "ca"), "secret")
	for _, bad := range [][2]string{
		{"HTTP_ENDPOINTS", "http://ann:secret@a"}, {"HTTP_ENDPOINTS", "ftp://a"}, {"HTTP_ENDPOINTS", ","},
		{"TIMEOUT", "soon"}, {"TIMEOUT", "1h"}, {"TLS_CA", notPEM}, {"TLS_CERT", notPEM},
		{"ACCESS_KEY", "secret\nsecret"}, {"ACCESS_KEY_FILE", notPEM + ".missing"},
	} {
		setVariables(t, map[string]string{bad[0]: bad[1]})
		_, err := New()
		is(t, err, ErrInvalid)
		equal(t, strings.Contains(err.Error(), "secret"), false)
	}
	setVariables(t, nil)
	_, err := New(WithTLS(&tls.Config{}), WithEndpoints("http://a"))
	is(t, err, ErrInvalid)
}

func TestMutualTLSAndAReplacedKeyFile(t *testing.T) {
	keyFile := saveAsNotepad(t, filepath.Join(t.TempDir(), "jwt"), "old")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			saveAsNotepad(t, keyFile, "new")
			http.Error(w, refusal("unauthenticated"), http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, `{"held": true}`)
	}))
	server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	save := func(kind string, der []byte) string {
		return saveAsNotepad(t, filepath.Join(t.TempDir(), "pem"), string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	is(t, err, nil)
	certificate := save("CERTIFICATE", server.Certificate().Raw)
	setVariables(t, map[string]string{
		"HTTP_ENDPOINTS": server.Listener.Addr().String(), "TIMEOUT": "1m", "ACCESS_KEY_FILE": keyFile,
		"TLS_CA": certificate, "TLS_CERT": certificate, "TLS_KEY": save("PRIVATE KEY", key),
	})
	client, err := New()
	is(t, err, nil)
	defer client.Close()
	held, err := client.Check(t.Context(), "x", 7)
	is(t, err, nil)
	equal(t, held, true)
}

func TestUptimeKeepsUpWithTheMonotonicClock(t *testing.T) {
	before := uptime()
	time.Sleep(20 * time.Millisecond)
	equal(t, uptime()-before >= 20*time.Millisecond, true)
}
