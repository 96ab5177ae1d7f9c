package gitrepo

import (
	"bytes"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"

	"github.com/ramhq/ram/spec/gitrepo/gittest"
)

func newSSHKey(t *testing.T) (ssh.Signer, []byte) {
	t.Helper()
	_, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	signer, err := ssh.NewSignerFromKey(key)
	must(t, err)
	block, err := ssh.MarshalPrivateKey(key, "")
	must(t, err)
	return signer, pem.EncodeToMemory(block)
}

// serveUploadPack runs git upload-pack on dir for the first command of an SSH connection.
func serveUploadPack(conn net.Conn, config *ssh.ServerConfig, dir string) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)
	for opening := range channels {
		channel, requests, err := opening.Accept()
		if err != nil {
			return
		}
		for request := range requests {
			if _ = request.Reply(request.Type == "exec", nil); request.Type != "exec" {
				continue
			}
			cmd := exec.Command("git", "upload-pack", dir)
			cmd.Stdout = channel
			stdin, _ := cmd.StdinPipe()
			go func() { _, _ = io.Copy(stdin, channel); stdin.Close() }()
			_ = cmd.Run()
			_, _ = channel.SendRequest("exit-status", false, make([]byte, 4))
			channel.Close()
		}
	}
}

func TestFetchOverSSH(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	origin, m := gittest.New(t), newMirror(t)
	want := origin.Commit("first")
	host, _ := newSSHKey(t)
	client, key := newSSHKey(t)
	untrusted, untrustedKey := newSSHKey(t)
	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, offered ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(offered.Marshal(), client.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}
	config.AddHostKey(host)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go serveUploadPack(conn, config, origin.Dir)
		}
	}()
	url := "ssh://git@" + listener.Addr().String() + "/specs.git"
	known := func(s ssh.Signer) []byte {
		return []byte(knownhosts.Line([]string{listener.Addr().String()}, s.PublicKey()))
	}

	if got := fetch(t, m, Remote{URL: url, SSHKey: key, KnownHosts: known(host)}); got.ID != want {
		t.Errorf("fetched %s, want %s", got.ID, want)
	}
	for message, remote := range map[string]Remote{
		"host key is unknown": {URL: url, SSHKey: key},
		"or has changed":      {URL: url, SSHKey: key, KnownHosts: known(untrusted)},
		"Permission denied":   {URL: url, SSHKey: untrustedKey, KnownHosts: known(host)},
	} {
		if _, _, err := m.Fetch(t.Context(), remote); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("got error %v, want %q", err, message)
		}
	}
}
