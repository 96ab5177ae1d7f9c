package spec

import (
	"path"
	"strings"
)

// The values of Postgres.TLS. If it is empty, TLS is on unless the operator configures it through parameters.
const (
	TLSOn  = "on"
	TLSOff = "off"
)

const (
	certificateParameter = "ssl_cert_file"
	keyParameter         = "ssl_key_file"
)

// ManagesTLS reports whether ramd configures TLS for PostgreSQL. It does not if TLS is off, or if the operator
// configures it through parameters without providing TLSCAFile, which standbys need to verify the servers.
func (c *Cluster) ManagesTLS() bool {
	return c.Postgres.TLS != TLSOff && (c.Postgres.TLSCAFile != "" || len(c.tlsParameters()) == 0)
}

// tlsParameters returns the paths of the parameters that enable or disable TLS or set the server's certificate or key.
func (c *Cluster) tlsParameters() (paths []string) {
	add := func(at string, parameters map[string]string) {
		for _, name := range []string{"ssl", certificateParameter, keyParameter} {
			if key := findKeyFold(parameters, name); key != "" {
				paths = append(paths, at+"."+key)
			}
		}
	}
	add("postgres.parameters", c.Postgres.Parameters)
	for i, at := range c.nodePaths() {
		add(at+".parameters", c.Nodes[i].Parameters)
	}
	return paths
}

// validateTLS checks the attributes tls and tls_ca_file against the TLS parameters. Without tls_ca_file, such a
// parameter contradicts an explicit tls. If tls is omitted too, the operator has taken over TLS, which is only a
// warning.
func (c *Cluster) validateTLS(p *problems) {
	switch c.Postgres.TLS {
	case "", TLSOn, TLSOff:
	default:
		p.errorf("postgres.tls", `write "on" or "off"`, "tls is %q", c.Postgres.TLS)
	}
	if c.Postgres.TLSCAFile != "" {
		c.validateCustomCertificates(p)
		return
	}
	for _, at := range c.tlsParameters() {
		name := at[strings.LastIndex(at, ".")+1:]
		if c.Postgres.TLS != "" {
			p.errorf(at, "remove "+name+", or set tls_ca_file to the CA of your own certificates",
				"ramd sets %s, because the postgres block has tls", name)
			continue
		}
		p.warnf(at, "remove it so that ramd issues server certificates that the standbys verify, "+
			"or set tls_ca_file to the CA of your own certificates",
			"with %s, ramd does not manage TLS, and standbys do not verify the identity of the primary", name)
	}
}

// validateCustomCertificates checks a spec with tls_ca_file. The operator then provides a certificate and a key for
// every data node, and ramd still sets ssl.
func (c *Cluster) validateCustomCertificates(p *problems) {
	const at = "postgres.tls_ca_file"
	if c.Postgres.TLS == TLSOff {
		p.errorf(at, "remove one of them", "tls_ca_file has no effect with tls = %q", TLSOff)
	}
	if !path.IsAbs(c.Postgres.TLSCAFile) {
		p.errorf(at, `write an absolute path, such as "/etc/ssl/orders-ca.crt"`,
			"tls_ca_file %q is not an absolute path", c.Postgres.TLSCAFile)
	}
	for _, parameter := range c.tlsParameters() {
		if strings.EqualFold(parameter[strings.LastIndex(parameter, ".")+1:], "ssl") {
			p.errorf(parameter, "remove it", "ramd sets ssl, because the postgres block has tls_ca_file")
		}
	}
	for _, n := range c.Nodes {
		for _, name := range []string{certificateParameter, keyParameter} {
			if found, _ := c.locateParameter(n, name); n.HasData() && found == "" {
				p.errorf(at, "write "+name+" in the parameters of the postgres block, or of the node, "+
					"or remove tls_ca_file so that ramd issues the certificates",
					"node %s has no %s, which is required with tls_ca_file", n.Name, name)
			}
		}
	}
}
