// These tests need Linux, where all of 127.0.0.0/8 is local, and a listener with a full backlog is silent.

package jangbu

import (
	"context"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"
)

// silence makes an address drop all further requests for a connection.
func (f *fixture) silence(host string, port int) {
	listener, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	f.expectError(err, nil)
	f.Cleanup(func() { syscall.Close(listener) })
	ip := net.ParseIP(host).To4()
	f.expectError(syscall.Bind(listener, &syscall.SockaddrInet4{Addr: [4]byte(ip), Port: port}), nil)
	f.expectError(syscall.Listen(listener, 0), nil)
	filler, err := net.DialTCP("tcp", nil, &net.TCPAddr{IP: ip, Port: port})
	f.expectError(err, nil)
	f.Cleanup(func() { filler.Close() })
}

func TestANamesLastAddressIsReachedIfTheOthersAreSilentOrRefuse(t *testing.T) {
	t.Setenv("HTTP_PROXY", "http://127.0.0.1:1") // A client that used this proxy would reach no node.
	f := newFixture(t)
	port := f.server.Listener.Addr().(*net.TCPAddr).Port
	f.silence("127.0.0.2", port)
	f.client.queue.config.AttemptTimeout = 2 * time.Second
	voter := f.client.cluster.voters[0]
	voter.address = fmt.Sprintf("seoul.test:%d", port)
	voter.names.lookupHost = func(context.Context, string) ([]string, error) {
		return []string{"127.0.0.2", "127.0.0.3", "127.0.0.1"}, nil
	}
	paid := f.pay(1)
	f.expectRequest(1)()
	f.expectEnd(paid, nil)
}
