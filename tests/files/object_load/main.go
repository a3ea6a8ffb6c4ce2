// A cheap S3 client that checks every reply against a computed model: the bucket holds the objects 0 to N-1,
// and an object's key and content follow from its number. It prints one line of JSON, and exits with 1 at a wrong answer.
//
//	object_load -servers HOST:PORT,... -ca FILE -objects N [-from FIRST | -seconds S | -sample COUNT] [-rate R] put|get|list|delete
//
// The access key comes from the usual AWS variables.
package main

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/md5"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"flag"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"log"
	"math/rand"
	"net"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	bucket      = "/objects"
	contentType = "image/jpeg"
	prefixes    = 256
	pageKeys    = 1000
)

var (
	servers  = flag.String("servers", "", "the S3 ports")
	caFile   = flag.String("ca", "", "the cluster's CA certificate")
	objects  = flag.Int("objects", 0, "the size of the model")
	from     = flag.Int("from", 0, "the first object")
	seconds  = flag.Float64("seconds", 0, "choose keys at random for this long")
	sample   = flag.Int("sample", 0, "choose this many keys at random")
	rate     = flag.Float64("rate", 0, "begin at most this many requests a second")
	clients  = flag.Int("clients", 16, "the number of connections")
	patience = flag.Duration("patience", 5*time.Minute, "how long to repeat a request after a lost connection or status 500 or 503")
	retries  atomic.Int64
)

// keyOf returns 60 bytes. Keys ascend within each prefix, and their ends do not compress.
func keyOf(number int) string {
	sum := md5.Sum(binary.BigEndian.AppendUint64(nil, uint64(number)))
	return fmt.Sprintf("album-%03d/%013d-%x.jpg", number%prefixes, number, sum[:])
}

func bodyOf(key string) []byte { return []byte(key[10 : 40+key[30]%16]) }

func etagOf(body []byte) string {
	sum := md5.Sum(body)
	return hex.EncodeToString(sum[:])
}

func checksumOf(body []byte) string {
	return base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(body)))
}

// keyAt returns the key at a position of the sorted listing.
func keyAt(position int) string {
	each, longer := *objects/prefixes, *objects%prefixes
	if position < longer*(each+1) {
		return keyOf(position%(each+1)*prefixes + position/(each+1))
	}
	position -= longer * (each + 1)
	return keyOf(position%each*prefixes + longer + position/each)
}

type reply struct {
	status                      int
	etag, contentType, checksum string
	body                        bytes.Buffer
}

// client is one connection. It speaks HTTP itself, because net/http would take much of the CPU that the servers need.
type client struct {
	server, keyID, date, scope string
	config                     *tls.Config
	connection                 net.Conn
	reader                     *bufio.Reader
	signer                     hash.Hash
	dated                      time.Time
	buffer                     []byte
	reply                      reply
}

func (c *client) renewSigner() {
	c.dated = time.Now()
	c.date = c.dated.UTC().Format("20060102T150405Z")
	c.scope = c.date[:8] + "/us-east-1/s3/aws4_request"
	c.signer = hmac.New(sha256.New, []byte("AWS4"+os.Getenv("AWS_SECRET_ACCESS_KEY")))
	for _, part := range strings.Split(c.scope, "/") {
		c.signer.Write([]byte(part))
		c.signer = hmac.New(sha256.New, c.signer.Sum(nil))
	}
}

// encode returns a request with a signature of version 4. The query must be in canonical form.
func (c *client) encode(method, path, query string, body []byte) []byte {
	if time.Since(c.dated) > time.Minute {
		c.renewSigner()
	}
	name, value := "x-amz-checksum-mode", "ENABLED"
	if body != nil {
		name, value = "x-amz-checksum-crc32", checksumOf(body)
	}
	names := "host;" + name + ";x-amz-content-sha256;x-amz-date"
	headers := "host:" + c.server + "\n" + name + ":" + value + "\nx-amz-content-sha256:UNSIGNED-PAYLOAD\nx-amz-date:" + c.date + "\n"
	c.buffer = fmt.Appendf(c.buffer[:0], "%s\n%s\n%s\n%s\n%s\nUNSIGNED-PAYLOAD", method, path, query, headers, names)
	digest := sha256.Sum256(c.buffer)
	c.signer.Reset()
	fmt.Fprintf(c.signer, "AWS4-HMAC-SHA256\n%s\n%s\n%x", c.date, c.scope, digest[:])
	if query != "" {
		path += "?" + query
	}
	if method == "PUT" {
		headers += "content-type:" + contentType + "\n"
	}
	c.buffer = fmt.Appendf(c.buffer[:0],
		"%s %s HTTP/1.1\r\n%sauthorization:AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x\r\ncontent-length:%d\r\n\r\n%s",
		method, path, strings.ReplaceAll(headers, "\n", "\r\n"), c.keyID, c.scope, names, c.signer.Sum(nil), len(body), body)
	return c.buffer
}

func (c *client) connect() error {
	connection, err := tls.DialWithDialer(&net.Dialer{Timeout: *patience}, "tcp", c.server, c.config)
	if err == nil {
		c.connection, c.reader = connection, bufio.NewReader(connection)
	}
	return err
}

func (c *client) exchange(request []byte, deadline time.Time) error {
	if c.connection == nil {
		if err := c.connect(); err != nil {
			return err
		}
	}
	c.connection.SetDeadline(deadline)
	if _, err := c.connection.Write(request); err != nil {
		return err
	}
	c.reply = reply{body: c.reply.body}
	c.reply.body.Reset()
	length := 0
	for {
		line, err := c.reader.ReadString('\n')
		if err != nil {
			return err
		}
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch strings.ToLower(name) {
		case "http/1.1":
			c.reply.status, _ = strconv.Atoi(value[:3])
		case "content-length:":
			length, _ = strconv.Atoi(value)
		case "transfer-encoding:":
			log.Fatal("this client cannot read chunked replies")
		case "etag:":
			c.reply.etag = strings.Trim(value, `"`)
		case "content-type:":
			c.reply.contentType = value
		case "x-amz-checksum-crc32:":
			c.reply.checksum = value
		case "":
			_, err := io.CopyN(&c.reply.body, c.reader, int64(length))
			return err
		}
	}
}

// call repeats a request until it succeeds. All requests of this program are idempotent.
func (c *client) call(method, path, query string, body []byte) *reply {
	for deadline := time.Now().Add(*patience); ; time.Sleep(20 * time.Millisecond) {
		err := c.exchange(c.encode(method, path, query, body), deadline)
		isFinal := time.Now().After(deadline)
		if err == nil {
			status, text := c.reply.status, c.reply.body.Bytes()
			// DeleteObjects reports the errors of single keys under status 200.
			if status == 200 && !(method == "POST" && bytes.Contains(text, []byte("<Error>"))) {
				return &c.reply
			}
			err = fmt.Errorf("status %d: %.500s", status, text)
			isFinal = isFinal || (status != 200 && status != 500 && status != 503)
		}
		if isFinal {
			log.Fatalf("%s %s%s?%s: %v", method, c.server, path, query, err)
		}
		if count := retries.Add(1); c.connection != nil {
			if count&(count-1) == 0 {
				log.Printf("      retry %d: %s at %s: %v", count, method, c.server, err)
			}
			c.connection.Close()
			c.connection = nil
		}
	}
}

func expect(key, what, found, wanted string) {
	if found != wanted {
		log.Fatalf("%s: %s is %q, and the model has %q", key, what, found, wanted)
	}
}

func (c *client) put(number int) int {
	key := keyOf(number)
	body := bodyOf(key)
	expect(key, "the ETag", c.call("PUT", bucket+"/"+key, "", body).etag, etagOf(body))
	return 1
}

func (c *client) get(number int) int {
	key := keyOf(number)
	body, found := bodyOf(key), c.call("GET", bucket+"/"+key, "", nil)
	expect(key, "the content", found.body.String(), string(body))
	expect(key, "the ETag", found.etag, etagOf(body))
	expect(key, "the content type", found.contentType, contentType)
	expect(key, "the checksum", found.checksum, checksumOf(body))
	return 1
}

// textAfter returns the text of the first element with this opening tag.
func textAfter(xml, tag string) string {
	_, rest, _ := strings.Cut(xml, tag)
	text, _, _ := strings.Cut(rest, "<")
	return text
}

// list checks one page. It begins right after the previous key of the model, so no stray key can hide between pages.
func (c *client) list(position int) int {
	query := "list-type=2"
	if position > 0 {
		query += "&start-after=" + strings.ReplaceAll(keyAt(position-1), "/", "%2F")
	}
	page, count := c.call("GET", bucket, query, nil).body.String(), min(pageKeys, *objects-position)
	entries := strings.Split(page, "<Contents>")[1:]
	for i, entry := range entries[:min(count, len(entries))] {
		key := keyAt(position + i)
		body := bodyOf(key)
		expect(query, "a key", textAfter(entry, "<Key>"), key)
		expect(key, "the listed size", textAfter(entry, "<Size>"), strconv.Itoa(len(body)))
		expect(key, "the listed ETag", strings.Trim(textAfter(entry, "<ETag>"), `"&quot;`), etagOf(body))
	}
	expect(query, "the number of keys", strconv.Itoa(len(entries)), strconv.Itoa(count))
	expect(query, "IsTruncated", textAfter(page, "<IsTruncated>"), strconv.FormatBool(position+count < *objects))
	return count
}

// delete removes objects in the order of their age, as a retention period does.
func (c *client) delete(first int) int {
	body, count := []byte("<Delete><Quiet>true</Quiet>"), min(pageKeys, *objects-first)
	for i := 0; i < count; i++ {
		body = fmt.Appendf(body, "<Object><Key>%s</Key></Object>", keyOf(first+i))
	}
	c.call("POST", bucket, "delete=", append(body, "</Delete>"...))
	return count
}

func connectAll() []*client {
	pem, err := os.ReadFile(*caFile)
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(pem)
	addresses, all := strings.Split(*servers, ","), make([]*client, *clients)
	for i := range all {
		all[i] = &client{server: addresses[i%len(addresses)], keyID: os.Getenv("AWS_ACCESS_KEY_ID"), config: config}
		_ = all[i].connect() // Keeps handshakes out of the measurement. The first request tries again.
	}
	return all
}

func main() {
	flag.Parse()
	log.SetFlags(0)
	debug.SetGCPercent(800)
	verb, isKnown := map[string]struct {
		run  func(*client, int) int
		keys int
	}{"put": {(*client).put, 1}, "get": {(*client).get, 1}, "list": {(*client).list, pageKeys}, "delete": {(*client).delete, pageKeys}}[flag.Arg(0)]
	if !isKnown {
		log.Fatal("say put, get, list or delete")
	}
	all := connectAll()
	began := time.Now()
	var turns, done atomic.Int64
	next := func() (int, bool) {
		turn := int(turns.Add(1)) - 1
		if *rate > 0 {
			time.Sleep(time.Until(began.Add(time.Duration(float64(turn) / *rate * float64(time.Second)))))
		}
		if *seconds > 0 || *sample > 0 {
			return rand.Intn(*objects), turn < *sample || time.Since(began).Seconds() < *seconds
		}
		at := *from + turn*verb.keys
		return at, at < *objects
	}
	go func() {
		for range time.Tick(30 * time.Second) {
			log.Printf("      %s: %d keys after %.0f s", flag.Arg(0), done.Load(), time.Since(began).Seconds())
		}
	}()
	var running sync.WaitGroup
	for _, c := range all {
		running.Add(1)
		go func(c *client) {
			defer running.Done()
			for at, ok := next(); ok; at, ok = next() {
				done.Add(int64(verb.run(c, at)))
			}
		}(c)
	}
	running.Wait()
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	took, cpu := time.Since(began).Seconds(), float64(usage.Utime.Nano()+usage.Stime.Nano())/1e9
	fmt.Printf(`{"rate": %.0f, "retries": %d, "cores": %.2f}`+"\n", float64(done.Load())/took, retries.Load(), cpu/took)
}
