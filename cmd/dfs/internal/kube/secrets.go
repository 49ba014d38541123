package kube

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"dfs/cmd/dfs/internal/cli"
	"dfs/internal/hosts"
)

const (
	// serviceAccountDir is where the kubelet puts a pod's credentials for the API server.
	serviceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	// apiTimeout bounds one request to the API server.
	apiTimeout = 15 * time.Second
	// maxReply bounds a reply, in bytes. A page of PersistentVolumes usually has less than 1 MiB.
	maxReply = 64 << 20
)

// errConflict means that a Secret has changed since it was read.
var errConflict = errors.New("another controller has changed it")

// secrets reads and writes the Secrets in the namespace of this pod.
type secrets struct {
	server     string // host:port; "" outside a pod
	accountDir string
}

// secretsOf returns the Secrets of the pod in which the process runs.
func secretsOf(env *cli.Env) secrets {
	s := secrets{accountDir: serviceAccountDir}
	if host := env.Getenv("KUBERNETES_SERVICE_HOST"); host != "" {
		s.server = net.JoinHostPort(host, cmp.Or(env.Getenv("KUBERNETES_SERVICE_PORT"), "443"))
	}
	return s
}

// secret has the fields of a Secret that this package uses.
type secret struct {
	Metadata struct {
		Name    string    `json:"name"`
		Version string    `json:"resourceVersion"`
		Created time.Time `json:"creationTimestamp,omitzero"`
	} `json:"metadata"`
	Data map[string][]byte `json:"data"`
}

// helmUpgrade returns the command that applies the chart again. The chart names its Secrets after
// the release.
func (s secrets) helmUpgrade(secret string) string {
	release := strings.TrimSuffix(strings.TrimSuffix(secret, "-login"), "-node-token")
	return fmt.Sprintf("helm upgrade %s deploy/helm/dfs -n %s --reuse-values", release, s.namespace())
}

// get reads a Secret.
func (s secrets) get(ctx context.Context, name string) (*secret, error) {
	got, err := s.call(ctx, http.MethodGet, name, nil)
	if err != nil {
		return nil, fmt.Errorf("cannot read the Secret %s: %w", name, err)
	}
	return got, nil
}

// set changes some keys of a Secret, and updates read to the result. It returns errConflict if the
// Secret has changed since read was current.
func (s secrets) set(ctx context.Context, read *secret, data map[string][]byte) error {
	patch, err := json.Marshal(secret{Metadata: read.Metadata, Data: data})
	if err != nil {
		return err
	}
	got, err := s.call(ctx, http.MethodPatch, read.Metadata.Name, patch)
	if err != nil {
		return fmt.Errorf("cannot write the Secret %s: %w", read.Metadata.Name, err)
	}
	*read = *got
	return nil
}

// call makes one request for a Secret.
func (s secrets) call(ctx context.Context, method, name string, patch []byte) (*secret, error) {
	got := &secret{}
	code, err := s.request(ctx, method, fmt.Sprintf("/api/v1/namespaces/%s/secrets/%s", s.namespace(), url.PathEscape(name)), patch, got)
	switch code {
	case http.StatusConflict:
		return nil, errConflict
	case http.StatusNotFound, http.StatusForbidden:
		return nil, fmt.Errorf("%w. Run '%s', or apply the manifests again, to restore the driver's Secrets and roles", err, s.helmUpgrade(name))
	}
	return got, err
}

func (s secrets) namespace() []byte {
	text, _ := os.ReadFile(filepath.Join(s.accountDir, "namespace")) // request reports a missing service account
	return bytes.TrimSpace(text)
}

// request calls the API server, and returns the reply's status code, or 0. It reads the service
// account each time, because the kubelet replaces its token about hourly.
func (s secrets) request(ctx context.Context, method, resource string, patch []byte, result any) (int, error) {
	if s.server == "" {
		return 0, errors.New("KUBERNETES_SERVICE_HOST is not set; this command runs only in a pod")
	}
	bearer, err1 := os.ReadFile(filepath.Join(s.accountDir, "token"))
	authority, err2 := os.ReadFile(filepath.Join(s.accountDir, "ca.crt"))
	if err := cmp.Or(err1, err2); err != nil {
		return 0, fmt.Errorf("the pod has no service account: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+s.server+resource, bytes.NewReader(patch))
	if err != nil {
		return 0, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(bearer)))
	if patch != nil {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority) // without a certificate, the handshake fails
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return hosts.Try(ctx, new(net.Dialer).DialContext, network, addr)
	}
	reply, err := (&http.Client{Transport: transport, Timeout: apiTimeout}).Do(req)
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	body := json.NewDecoder(io.LimitReader(reply.Body, maxReply))
	if reply.StatusCode == http.StatusOK {
		return reply.StatusCode, body.Decode(result)
	}
	var status struct{ Message string }
	_ = body.Decode(&status) // a proxy's reply is not JSON
	return reply.StatusCode, errors.New(cmp.Or(status.Message, reply.Status))
}
