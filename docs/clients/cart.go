// A shopping cart that two devices change at the same time. Needs Go 1.27.
//
//	go run cart.go 127.0.0.1:8101 127.0.0.1:8102
//	SSL_CERT_FILE=ca.pem go run cart.go https://10.0.0.1:8100 https://10.0.0.2:8100
//
// A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
// union of two carts loses no addition and brings no removed item back.
//
// The type bucket knows nothing of carts: copy it.
package main

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

func main() {
	nodes := os.Args[1:]
	if len(nodes) == 0 {
		nodes = []string{"127.0.0.1:8101", "127.0.0.1:8102"}
	}
	carts := bucket{name: "carts", nodes: nodes}
	key := "customer/" + rand.Text()
	versions, context, err := carts.get(key)
	check(err)
	check(carts.put(key, merge(versions...).add("eggs").add("milk").encode(), context))

	// A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
	versions, context, err = carts.get(key)
	check(err)
	check(carts.put(key, merge(versions...).add("bread").encode(), context))
	check(carts.put(key, merge(versions...).remove("milk").encode(), context))

	// Neither write covers the other, so the bucket keeps both versions.
	versions, context, err = carts.get(key)
	check(err)
	for _, version := range versions {
		fmt.Println("side by side:", strings.Join(merge(version).items(), " "))
	}

	// This context covers both versions, so the merged cart replaces them.
	check(carts.put(key, merge(versions...).encode(), context))
	versions, _, err = carts.get(key)
	check(err)
	for _, version := range versions {
		fmt.Println("merged:", strings.Join(merge(version).items(), " "))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type cart map[string]bool

func merge(versions ...string) cart {
	merged := cart{}
	for _, version := range versions {
		for line := range strings.SplitSeq(version, "\n") {
			merged[line] = true
		}
	}
	delete(merged, "") // An empty value has no lines.
	return merged
}

func (c cart) encode() string {
	return strings.Join(slices.Sorted(maps.Keys(c)), "\n")
}

func (c cart) add(item string) cart {
	c["+ "+rand.Text()+" "+item] = true
	return c
}

func (c cart) remove(item string) cart {
	for line := range maps.Clone(c) {
		if itemOf(line) == item {
			c["-"+line[1:]] = true
		}
	}
	return c
}

func (c cart) items() []string {
	var items []string
	for line := range c {
		if line[0] == '+' && !c["-"+line[1:]] {
			items = append(items, itemOf(line))
		}
	}
	slices.Sort(items)
	return items
}

func itemOf(line string) string {
	return strings.SplitN(line, " ", 3)[2]
}

const attempts = 6

// errOutcomeUnknown marks a put that may have been applied. After any other error, it was not.
var errOutcomeUnknown = errors.New("outcome unknown")

// A node answers within 2 seconds, if only to say that it failed.
var client = http.Client{Timeout: 5 * time.Second}

// bucket reads and writes the text values of one bucket, through any of the nodes. Its retries are
// not safe for linearizable buckets.
type bucket struct {
	name   string
	nodes  []string
	failed atomic.Uint32 // Failures so far: each moves all later requests on to the next node.
}

// get returns every version of the value, and the context that covers them all.
func (b *bucket) get(key string) (versions []string, context string, err error) {
	response, body, err := b.request(http.MethodGet, key, "", nil)
	if err != nil {
		return nil, "", err
	}
	switch response.StatusCode {
	case http.StatusOK:
		versions = []string{string(body)}
	case http.StatusMultipleChoices:
		var several struct {
			Siblings []struct{ Value []byte } // encoding/json decodes base64 into bytes.
		}
		if err := json.Unmarshal(body, &several); err != nil {
			return nil, "", err
		}
		for _, sibling := range several.Siblings {
			versions = append(versions, string(sibling.Value))
		}
	}
	return versions, response.Header.Get("Dynamo-Context"), nil
}

// put replaces the versions that the context covers, and no others.
func (b *bucket) put(key, value, context string) error {
	// All attempts carry the same Idempotency-Key, so that they write one version.
	headers := map[string]string{
		"Content-Type":    "text/plain; charset=utf-8",
		"Dynamo-Context":  context,
		"Idempotency-Key": rand.Text(),
	}
	_, _, err := b.request(http.MethodPut, key, value, headers)
	return err
}

// request asks one node after another, with growing pauses, until one of them can answer.
func (b *bucket) request(
	method, key, value string, headers map[string]string,
) (*http.Response, []byte, error) {
	inDoubt := 0 // Attempts that may have been applied. No later rejection can rule that out.
	for attempt := 1; ; attempt++ {
		failed := b.failed.Load()
		node := strings.TrimRight(b.nodes[int(failed%uint32(len(b.nodes)))], "/")
		if !strings.Contains(node, "://") {
			node = "http://" + node
		}
		address := node + "/v1/kv/" + b.name + "/" + url.PathEscape(key)
		response, body, err := send(method, address, value, headers, inDoubt+1)
		// The 404 for an absent key has a context, unlike the 404 for a wrong path.
		if err == nil && response.Header.Get("Dynamo-Context") != "" {
			return response, body, nil
		}
		if method != http.MethodGet && mayHaveApplied(response, body, err) {
			inDoubt++
		}
		temporary := err != nil || response.StatusCode >= 502 && response.StatusCode <= 504
		if !temporary || attempt == attempts {
			if err == nil {
				err = fmt.Errorf("%s %s: %s %s", method, address, response.Status, body)
			}
			if inDoubt > 0 {
				err = fmt.Errorf("%w; last attempt: %w", errOutcomeUnknown, err)
			}
			return nil, nil, err
		}
		b.failed.CompareAndSwap(failed, failed+1)
		time.Sleep(mathrand.N(50 * time.Millisecond << attempt))
	}
}

// mayHaveApplied is false if a failed attempt was never sent, or if a node rejected it.
func mayHaveApplied(response *http.Response, body []byte, err error) bool {
	if err != nil {
		var network *net.OpError
		var untrusted *tls.CertificateVerificationError
		return !(errors.As(err, &network) && network.Op == "dial" || errors.As(err, &untrusted))
	}
	fromNode := strings.Contains(string(body), "urn:dynamo:problem:")
	return !fromNode || response.StatusCode == 500 || response.StatusCode == 504
}

func send(
	method, address, value string, headers map[string]string, attempt int,
) (*http.Response, []byte, error) {
	request, err := http.NewRequest(method, address, strings.NewReader(value))
	if err != nil {
		return nil, nil, err
	}
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	// The node need not look for earlier attempts of a first one. So net/http must not repeat a put
	// by itself, as it does if the body is empty or can be read again.
	request.Header.Set("Dynamo-Attempt", fmt.Sprint(attempt))
	if method != http.MethodGet {
		request.Body, request.GetBody = io.NopCloser(strings.NewReader(value)), nil
	}
	if token := os.Getenv("DYNAMO_TOKEN"); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response, body, err
}
