package raftstore

import (
	"bytes"
	"io"
	"testing"
)

// untrustedConn is a connection on which an unauthenticated peer has sent bytes without waiting for a response.
type untrustedConn struct {
	io.Reader
	response bytes.Buffer
}

func (s *untrustedConn) Write(b []byte) (int, error) { return s.response.Write(b) }

// FuzzServerHandshake sends arbitrary client input to the Raft port.
func FuzzServerHandshake(f *testing.F) {
	b := endpoint{cluster: "demo", id: "b#1", secret: secret("0123456789abcdef")}
	hello := func(h clientHello) []byte {
		var text bytes.Buffer
		if err := h.write(&text); err != nil {
			f.Fatal(err)
		}
		return append(text.Bytes(), make([]byte, proofSize)...)
	}
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add(hello(clientHello{cluster: "demo", from: "a#1", to: "b#1"}))
	f.Add(hello(clientHello{cluster: "orders", from: "a#1", to: "b#2"}))
	f.Fuzz(func(t *testing.T, sent []byte) {
		conn := &untrustedConn{Reader: bytes.NewReader(sent)}
		if _, err := b.serverHandshake(conn); err == nil {
			t.Errorf("%q is accepted", sent)
		}
		if n := conn.response.Len(); n > 2+nonceSize+proofSize+1 {
			t.Errorf("the response has %d bytes", n)
		}
	})
}

// FuzzClientHandshake sends arbitrary server responses to a connecting member.
func FuzzClientHandshake(f *testing.F) {
	a := endpoint{cluster: "demo", id: "a#1", secret: secret("0123456789abcdef"), otherSecret: secret("fedcba9876543210")}
	f.Add([]byte{handshakeVersion, byte(otherMember)})
	f.Add(append([]byte{handshakeVersion, byte(accepted)}, make([]byte, nonceSize+proofSize+1)...))
	f.Fuzz(func(t *testing.T, sent []byte) {
		conn := &untrustedConn{Reader: bytes.NewReader(sent)}
		if err := a.clientHandshake(conn, "b#1", a.usableSecret()); err == nil {
			t.Errorf("%q was accepted as a member", sent)
		}
		var hello bytes.Buffer
		_ = clientHello{cluster: a.cluster, from: a.id, to: "b#1"}.write(&hello)
		if conn.response.Len() != hello.Len() {
			t.Errorf("%d bytes are sent, more than a hello", conn.response.Len())
		}
	})
}
