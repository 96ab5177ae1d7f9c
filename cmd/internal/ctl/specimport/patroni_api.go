package specimport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
)

const (
	apiTimeout = 5 * time.Second
	apiLimit   = 8 << 20
)

// restConfig is the address of a member's REST API, and ctlConfig holds patronictl's TLS settings for it.
type (
	restConfig struct {
		Listen         string `yaml:"listen"`
		ConnectAddress string `yaml:"connect_address"`
		CertFile       string `yaml:"certfile"`
		CAFile         string `yaml:"cafile"`
	}
	ctlConfig struct {
		Insecure bool   `yaml:"insecure"`
		CACert   string `yaml:"cacert"`
		CertFile string `yaml:"certfile"`
		KeyFile  string `yaml:"keyfile"`
	}
)

// apiResponses contains the responses of a member's REST API. It is empty if no member responds.
type apiResponses struct {
	// config is the dynamic configuration, and members lists the running members.
	config  *File
	members []apiMember
}

type apiMember struct {
	Name string               `yaml:"name"`
	Role string               `yaml:"role"`
	Host string               `yaml:"host"`
	Port int                  `yaml:"port"`
	URL  string               `yaml:"api_url"`
	Tags map[string]yaml.Node `yaml:"tags"`
}

// queryAPI queries each member in turn until one responds.
func (p Patroni) queryAPI(ctx context.Context, members []memberConfig) (a apiResponses) {
	for _, c := range members {
		if p.Transport == nil || a.config != nil {
			break
		}
		var config map[string]any
		if p.get(ctx, c, "/config", &config) != nil {
			continue
		}
		if text, err := yaml.Marshal(config); err == nil {
			a.config = &File{Name: "show-config", Text: text}
		}
		var cluster struct {
			Members []apiMember `yaml:"members"`
		}
		if p.get(ctx, c, "/cluster", &cluster) == nil {
			a.members = cluster.Members
		}
	}
	return a
}

// get queries a member's REST API. The JSON response is decoded as YAML, a superset of JSON.
func (p Patroni) get(ctx context.Context, c memberConfig, resource string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	connections, encrypted := p.Transport.Clone(), c.REST.CertFile != ""
	defer connections.CloseIdleConnections()
	if encrypted {
		connections.TLSClientConfig = p.tlsConfig(c)
	}
	url := transport.ExternalURL(cmp.Or(c.REST.ConnectAddress, c.REST.Listen), resource, encrypted)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	client := http.Client{Transport: connections}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s", request.URL, response.Status)
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, apiLimit))
	if err != nil {
		return err
	}
	return yaml.Unmarshal(text, into)
}

// tlsConfig trusts the same CAs as patronictl. Like patronictl, it skips verification if ctl.insecure is set.
func (p Patroni) tlsConfig(c memberConfig) *tls.Config {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if p.ReadFile == nil {
		return config
	}
	if ca := cmp.Or(c.CTL.CACert, c.REST.CAFile); ca != "" {
		if text, err := p.ReadFile(ca); err == nil {
			config.RootCAs = x509.NewCertPool()
			config.RootCAs.AppendCertsFromPEM(text)
		}
	}
	config.InsecureSkipVerify = c.CTL.Insecure
	if c.CTL.CertFile != "" {
		certificate, certErr := p.ReadFile(c.CTL.CertFile)
		key, keyErr := p.ReadFile(cmp.Or(c.CTL.KeyFile, c.CTL.CertFile))
		if pair, err := tls.X509KeyPair(certificate, key); certErr == nil && keyErr == nil && err == nil {
			config.Certificates = []tls.Certificate{pair}
		}
	}
	return config
}

// findServers connects to the members' servers as Patroni does. The result has no servers if none responds. It uses the
// addresses from the REST API, or else those in the files. The Unix sockets of the first member are tried first,
// because they may need no password.
func (p Patroni) findServers(ctx context.Context, members []memberConfig, api apiResponses) (found, error) {
	if p.Transport == nil {
		return found{}, nil
	}
	var hosts, ports []string
	add := func(host string, port int) { hosts, ports = append(hosts, host), append(ports, strconv.Itoa(port)) }
	for _, m := range api.members {
		if m.Host != "" {
			add(m.Host, cmp.Or(m.Port, defaultPort))
		}
	}
	if len(hosts) == 0 {
		for _, c := range members {
			at := c.address()
			add(at.host, at.port)
		}
	}
	login := pg.Conninfo{"user": pg.Superuser, "dbname": pg.Database}
	superuser := members[0].PostgreSQL.Authentication.Superuser
	for name, parameter := range map[string]string{
		"username": "user", "password": "password", "sslmode": "sslmode", "sslrootcert": "sslrootcert",
		"sslcert": "sslcert", "sslkey": "sslkey", "sslpassword": "sslpassword",
	} {
		if superuser[name] != "" {
			login[parameter] = superuser[name]
		}
	}
	login["host"], login["port"] = strings.Join(hosts, ","), strings.Join(ports, ",")
	return find(ctx, login.String(), members[0].sockets()...)
}

// sockets returns the possible Unix sockets of a member's server on this host. Patroni sets cluster_name, which
// identifies the server.
func (c memberConfig) sockets() (all []address) {
	dirs := "/var/run/postgresql"
	eachPair(c.PostgreSQL.Parameters, func(name, value string, _ int) {
		if name == "unix_socket_directories" {
			dirs = value
		}
	})
	_, port := c.listens()
	for _, dir := range pg.SplitList(dirs) {
		if path.IsAbs(dir) {
			all = append(all, address{host: path.Clean(dir), port: port, cluster: c.Scope})
		}
	}
	return all
}

const defaultPort = 5432

// listens returns the addresses at which the server of a member listens, and the port.
func (c memberConfig) listens() (addresses string, port int) {
	addresses, number := c.PostgreSQL.Listen, ""
	if i := strings.LastIndexByte(addresses, ':'); i >= 0 {
		addresses, number = addresses[:i], addresses[i+1:]
	}
	port, _ = strconv.Atoi(number)
	return addresses, cmp.Or(port, defaultPort)
}

// address returns the address that other hosts use for a member's server.
func (c memberConfig) address() address {
	_, port := c.listens()
	host, number, err := net.SplitHostPort(c.PostgreSQL.ConnectAddress)
	if err != nil {
		return address{host: c.PostgreSQL.ConnectAddress, port: port}
	}
	if n, err := strconv.Atoi(number); err == nil {
		port = n
	}
	return address{host: host, port: port}
}

// healthPort returns the port of a REST API, or zero.
func healthPort(api string) int {
	if u, err := url.Parse(api); err == nil && u.Port() != "" {
		api = u.Host
	}
	_, number, _ := net.SplitHostPort(api)
	port, _ := strconv.Atoi(number)
	return port
}
