package raftstore

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
)

// Every connection begins with a handshake that precedes the Raft protocol:
//
//	client  clientHello  version, cluster, from, to, nonce
//	server  serverHello  version, status, nonce, proof
//	client  proof
//	server  status
//
// Each side proves possession of the secret without sending it. A proof is an HMAC-SHA256 over both nonces, both member
// IDs, the cluster name and the sender's side, which prevents replay and reflection attacks.
//
// The client specifies the incarnation that it expects. A node that has lost its disk still listens on its old address,
// and must not vote or acknowledge entries as its previous incarnation.
const (
	handshakeMagic   = "ram-raft"
	handshakeVersion = 1
	nonceSize        = 32
	proofSize        = sha256.Size
)

// handshakeStatus is the status code that the server returns to a client.
type handshakeStatus byte

const (
	accepted handshakeStatus = iota + 1
	otherVersion
	otherCluster
	otherMember
	noSecretYet
	wrongSecret
)

// Handshake errors. They appear in the log and are worded for operators.
var (
	errNoSecret     = errors.New("this node has not received the cluster's raft secret yet")
	errOtherNode    = errors.New("the peer claims to be a different node than it authenticated as")
	errWrongSecret  = errors.New("the peer does not have this cluster's raft secret")
	errNotHandshake = errors.New("the peer does not use ramd's raft protocol; check that its address in the spec is that of a ramd")
)

func (v handshakeStatus) err() error {
	switch v {
	case accepted:
		return nil
	case otherVersion:
		return errors.New("the other ramd uses another version of the raft handshake; run the same version of ramd on all nodes")
	case otherCluster:
		return errors.New("the other ramd belongs to another cluster; check the raft addresses in the spec")
	case otherMember:
		return errors.New("another member is listening at this address, or the same node after it has lost its raft directory")
	case noSecretYet:
		return errors.New("the other ramd has not received the raft secret yet")
	case wrongSecret:
		return errWrongSecret
	default:
		return errNotHandshake
	}
}

// rejectedError reports a connection that failed during the handshake, as opposed to a failed dial.
type rejectedError struct {
	peer string
	err  error
}

func (e *rejectedError) Error() string {
	return fmt.Sprintf("raft connection with %s rejected: %v", e.peer, e.err)
}

func (e *rejectedError) Unwrap() error { return e.err }

// clientHello is the first message of a handshake. The from and to fields are member IDs.
type clientHello struct {
	cluster, from, to string
	nonce             [nonceSize]byte
}

func (h clientHello) write(w io.Writer) error {
	message := append([]byte(handshakeMagic), handshakeVersion)
	for _, field := range []string{h.cluster, h.from, h.to} {
		message = append(append(message, byte(len(field))), field...)
	}
	_, err := w.Write(append(message, h.nonce[:]...))
	return err
}

// readClientHello reads the first message. For another version it returns only that version, without an error, because
// the rest may have another layout and the server must still respond.
func readClientHello(r io.Reader) (h clientHello, version byte, err error) {
	start := make([]byte, len(handshakeMagic)+1)
	if _, err := io.ReadFull(r, start); err != nil {
		return h, 0, err
	}
	if string(start[:len(handshakeMagic)]) != handshakeMagic {
		return h, 0, errNotHandshake
	}
	if version = start[len(handshakeMagic)]; version != handshakeVersion {
		return h, version, nil
	}
	for _, field := range []*string{&h.cluster, &h.from, &h.to} {
		if *field, err = readString(r); err != nil {
			return h, version, err
		}
	}
	_, err = io.ReadFull(r, h.nonce[:])
	return h, version, err
}

func readString(r io.Reader) (string, error) {
	var length [1]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return "", err
	}
	text := make([]byte, length[0])
	_, err := io.ReadFull(r, text)
	return string(text), err
}

// serverHello is the response to a clientHello. The nonce and proof are zero unless the status is accepted.
type serverHello struct {
	version byte
	status  handshakeStatus
	nonce   [nonceSize]byte
	proof   [proofSize]byte
}

func (c serverHello) write(w io.Writer) error {
	message := append([]byte{c.version, byte(c.status)}, c.nonce[:]...)
	_, err := w.Write(append(message, c.proof[:]...))
	return err
}

func readServerHello(r io.Reader) (c serverHello, err error) {
	message := make([]byte, 2+nonceSize+proofSize)
	if _, err := io.ReadFull(r, message); err != nil {
		return c, err
	}
	c.version, c.status = message[0], handshakeStatus(message[1])
	copy(c.nonce[:], message[2:])
	copy(c.proof[:], message[2+nonceSize:])
	return c, nil
}

// side identifies the sender of a proof, so that the two proofs of a handshake differ.
type side string

const (
	// These strings are inputs to the proofs and must not change.
	clientSide side = "dialer"
	serverSide side = "acceptor"
)

// prove computes this side's proof of possession of the secret.
func (s side) prove(secret []byte, h clientHello, resp [nonceSize]byte) (proof [proofSize]byte) {
	mac := hmac.New(sha256.New, secret)
	for _, field := range []string{handshakeMagic, string(s), h.cluster, h.from, h.to, string(h.nonce[:]), string(resp[:])} {
		// Length-prefix each field, so that different handshakes never hash the same bytes.
		mac.Write([]byte{byte(len(field))})
		mac.Write([]byte(field))
	}
	mac.Sum(proof[:0])
	return proof
}

// endpoint holds this node's identity and secrets for handshakes.
type endpoint struct {
	cluster, id string
	secret      func() []byte
	// otherSecret returns a second valid secret during a secret rotation. It may be nil.
	otherSecret func() []byte
}

// usableSecret returns the secret, or nil if it is missing or too short.
func (e endpoint) usableSecret() []byte {
	if secret := e.secret(); len(secret) >= minSecret {
		return secret
	}
	return nil
}

// clientHandshake performs the handshake on an outgoing connection.
func (e endpoint) clientHandshake(conn io.ReadWriter, to string, secret []byte) error {
	h := clientHello{cluster: e.cluster, from: e.id, to: to}
	_, _ = rand.Read(h.nonce[:]) // never fails
	if err := h.write(conn); err != nil {
		return err
	}
	resp, err := readServerHello(conn)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotHandshake, err)
	}
	if err := resp.status.err(); err != nil {
		return err
	}
	if secret = e.verifiedSecret(secret, h, resp); secret == nil {
		return errWrongSecret
	}
	proof := clientSide.prove(secret, h, resp.nonce)
	if _, err := conn.Write(proof[:]); err != nil {
		return err
	}
	var last [1]byte
	if _, err := io.ReadFull(conn, last[:]); err != nil {
		return err
	}
	return handshakeStatus(last[0]).err()
}

// accepts reports whether secret is currently valid.
func (e endpoint) accepts(secret []byte) bool {
	if hmac.Equal(secret, e.secret()) {
		return true
	}
	// Two secrets are valid during a rotation.
	return e.otherSecret != nil && hmac.Equal(secret, e.otherSecret())
}

// verifiedSecret returns the valid secret that matches the server's proof, or nil if none does. During a secret rotation,
// it may differ from the secret that this node would use as a server.
func (e endpoint) verifiedSecret(secret []byte, h clientHello, resp serverHello) []byte {
	valid := [][]byte{secret}
	if e.otherSecret != nil {
		valid = append(valid, e.otherSecret())
	}
	for _, secret := range valid {
		if want := serverSide.prove(secret, h, resp.nonce); len(secret) >= minSecret && hmac.Equal(want[:], resp.proof[:]) {
			return secret
		}
	}
	return nil
}

// serverHandshake performs the handshake on an incoming connection. It returns the member ID claimed by the client,
// even on error.
func (e endpoint) serverHandshake(conn io.ReadWriter) (from string, err error) {
	h, version, err := readClientHello(conn)
	if err != nil {
		return h.from, err
	}
	secret := e.usableSecret()
	resp := serverHello{version: handshakeVersion, status: e.helloStatus(h, version, secret)}
	if resp.status != accepted {
		_ = resp.write(conn)
		return h.from, rejectionReason(resp.status, h, e)
	}
	_, _ = rand.Read(resp.nonce[:]) // never fails
	resp.proof = serverSide.prove(secret, h, resp.nonce)
	if err := resp.write(conn); err != nil {
		return h.from, err
	}
	var proof [proofSize]byte
	if _, err := io.ReadFull(conn, proof[:]); err != nil {
		// The client closes the connection at this point if it rejects the server's proof.
		return h.from, fmt.Errorf("%w: %w", errWrongSecret, err)
	}
	if want := clientSide.prove(secret, h, resp.nonce); !hmac.Equal(want[:], proof[:]) {
		_, _ = conn.Write([]byte{byte(wrongSecret)})
		return h.from, errWrongSecret
	}
	if tracked, ok := conn.(*trackedConn); ok {
		// The connection is closed at its next read once this secret has been rotated out.
		tracked.clientSecret = secret
	}
	_, err = conn.Write([]byte{byte(accepted)})
	return h.from, err
}

func (e endpoint) helloStatus(h clientHello, version byte, secret []byte) handshakeStatus {
	switch {
	case version != handshakeVersion:
		return otherVersion
	case h.cluster != e.cluster:
		return otherCluster
	case h.to != e.id:
		return otherMember
	case secret == nil:
		return noSecretYet
	default:
		return accepted
	}
}

// rejectionReason returns the reason for rejecting a client, for the local log.
func rejectionReason(v handshakeStatus, h clientHello, e endpoint) error {
	switch v {
	case otherCluster:
		return &untrustedInputError{v, fmt.Sprintf("it belongs to cluster %q, and this node to cluster %q", h.cluster, e.cluster)}
	case otherMember:
		return &untrustedInputError{v, fmt.Sprintf("it expects member %q at this address, and this node is %s", h.to, e.id)}
	case noSecretYet:
		return errNoSecret
	default:
		return v.err()
	}
}

// untrustedInputError is a rejection whose message includes input from an unauthenticated client.
type untrustedInputError struct {
	status handshakeStatus
	text   string
}

func (e *untrustedInputError) Error() string { return e.text }
