package raftlock

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"os/user"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	defaultEndpoint = "127.0.0.1:7421"
	keyFileAgeMax   = time.Second
)

// An Option configures a [Client], and overrides the matching environment variable.
type Option func(*config)

type config struct {
	endpoints []string
	owner     string
	timeout   time.Duration
	tls       *tls.Config
	key       *credential
}

// WithEndpoints sets the HTTP addresses of nodes or gateways, as URLs or as HOST:PORT.
// The default is RAFTLOCK_HTTP_ENDPOINTS, or else 127.0.0.1:7421.
func WithEndpoints(endpoints ...string) Option { return func(c *config) { c.endpoints = endpoints } }

// WithOwner sets the label that others see on this client's locks. The default is user@host:pid.
func WithOwner(owner string) Option { return func(c *config) { c.owner = owner } }

// WithTimeout sets how long a request is retried, in addition to its wait for a lock.
// The default is RAFTLOCK_TIMEOUT, or else 5 seconds.
func WithTimeout(timeout time.Duration) Option { return func(c *config) { c.timeout = timeout } }

// WithTLS replaces RAFTLOCK_TLS_CA, RAFTLOCK_TLS_CERT and RAFTLOCK_TLS_KEY.
func WithTLS(settings *tls.Config) Option { return func(c *config) { c.tls = settings.Clone() } }

// WithAccessKey sets an API key or a JWT. The default is RAFTLOCK_ACCESS_KEY.
func WithAccessKey(key string) Option { return func(c *config) { c.key = &credential{value: key} } }

// WithAccessKeyFile names a file with an API key or a JWT, which may be replaced at any time.
// The default is RAFTLOCK_ACCESS_KEY_FILE.
func WithAccessKeyFile(path string) Option {
	return func(c *config) { c.key = &credential{path: path} }
}

// complete fills in what the options left open, and validates the result.
func (c *config) complete() (err error) {
	if c.owner == "" {
		c.owner = defaultOwner()
	}
	if c.timeout == 0 {
		// A bare number is seconds. A capital M could be months as well as minutes.
		text := strings.NewReplacer(" ", "", "S", "s").Replace(cmp.Or(variable("TIMEOUT"), "5"))
		if strings.Trim(text, "0123456789.") == "" {
			text += "s"
		}
		if c.timeout, err = time.ParseDuration(text); err != nil {
			return invalid("RAFTLOCK_TIMEOUT: %w", err)
		}
	}
	if c.timeout < 100*time.Millisecond || c.timeout > 10*time.Minute {
		return invalid("the timeout is %v, and must be from 100ms to 10m", c.timeout)
	}
	if c.tls == nil {
		if c.tls, err = tlsFromEnvironment(); err != nil {
			return err
		}
	}
	if c.key == nil {
		c.key = &credential{path: pathIn("ACCESS_KEY_FILE"), value: variable("ACCESS_KEY")}
	}
	if err := c.key.load(); err != nil {
		return err
	}
	return c.completeEndpoints()
}

func (c *config) completeEndpoints() error {
	given := cmp.Or(strings.Join(c.endpoints, ","), variable("HTTP_ENDPOINTS"), defaultEndpoint)
	scheme := "http"
	if c.tls != nil {
		scheme = "https"
	}
	c.endpoints = nil
	for text := range strings.FieldsFuncSeq(given, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		if !strings.Contains(text, "://") {
			text = scheme + "://" + text
		}
		u, err := url.Parse(text)
		if err != nil || u.Host == "" || strings.ContainsAny(text, "@?#") || u.Scheme != scheme && u.Scheme != "https" {
			// The text is not quoted, because it may contain a password.
			return invalid("endpoint %d must be HOST:PORT or %s://HOST:PORT", len(c.endpoints)+1, scheme)
		}
		c.endpoints = append(c.endpoints, strings.TrimRight(u.String(), "/"))
	}
	if c.endpoints == nil {
		return invalid("the list of endpoints is empty")
	}
	return nil
}

func defaultOwner() string {
	name := "unknown"
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	host, _ := os.Hostname()
	return fmt.Sprintf("%s@%s:%d", name, host, os.Getpid())
}

func tlsFromEnvironment() (*tls.Config, error) {
	pem := map[string][]byte{}
	for _, name := range []string{"TLS_CA", "TLS_CERT", "TLS_KEY"} {
		if path := pathIn(name); path != "" {
			data, err := os.ReadFile(path)
			if err != nil {
				return nil, invalid("RAFTLOCK_%s: %w", name, err)
			}
			pem[name] = []byte(clean(string(data)))
		}
	}
	if len(pem) == 0 {
		return nil, nil
	}
	settings := &tls.Config{RootCAs: x509.NewCertPool()}
	if !settings.RootCAs.AppendCertsFromPEM(pem["TLS_CA"]) {
		return nil, invalid("RAFTLOCK_TLS_CA must name a PEM file with the CA's certificate")
	}
	if len(pem) > 1 {
		pair, err := tls.X509KeyPair(pem["TLS_CERT"], pem["TLS_KEY"])
		if err != nil {
			return nil, invalid("RAFTLOCK_TLS_CERT and RAFTLOCK_TLS_KEY: %w", err)
		}
		settings.Certificates = []tls.Certificate{pair}
	}
	return settings, nil
}

func variable(name string) string { return clean(os.Getenv("RAFTLOCK_" + name)) }

func pathIn(name string) string {
	path := variable(name)
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(path, "~/") {
		return home + path[1:]
	}
	return path
}

// clean removes what editors add around a text.
func clean(text string) string { return strings.TrimSpace(strings.TrimPrefix(text, "\ufeff")) }

var keyPattern = regexp.MustCompile(`^[ -~]+$`)

// A credential is an API key or a JWT, which follows its file if it has one.
type credential struct {
	mu          sync.Mutex
	path, value string
	readAt      time.Time
}

func (k *credential) load() error {
	value := k.value
	if k.path != "" {
		k.readAt = time.Now()
		data, err := os.ReadFile(k.path)
		if err != nil {
			return invalid("the access key file: %w", err)
		}
		value = string(data)
	} else if value == "" {
		return nil
	}
	if value = clean(value); !keyPattern.MatchString(value) {
		return invalid("%s must be one line of ASCII text", cmp.Or(k.path, "the access key"))
	}
	k.value = value
	return nil
}

// get returns the credential, as its file had it at most ageMax ago.
func (k *credential) get(ageMax time.Duration) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.path != "" && time.Since(k.readAt) >= ageMax {
		_ = k.load() // The file may be in the middle of its replacement, so the last value stays.
	}
	return k.value
}
