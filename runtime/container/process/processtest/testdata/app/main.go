// Command app is the program of the test images: an HTTP server, a Lambda runtime, or with arguments a command.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coder/websocket"
)

// identity tells instances apart.
var identity = os.Getenv("GREETING") + " " + rand.Text()

func main() {
	log.SetFlags(0)
	switch api := os.Getenv("AWS_LAMBDA_RUNTIME_API"); {
	case len(os.Args) == 3: // METHOD URL
		status, body := call(os.Args[1], os.Args[2], strings.NewReader(identity))
		fmt.Println("command:", status, body)
		os.Exit(status / 400)
	case os.Getenv("WORKER") != "":
		for n := 0; ; n++ {
			fmt.Println("job", n)
			time.Sleep(100 * time.Millisecond)
		}
	case api != "":
		serveEvents("http://" + api + "/2018-06-01/runtime/invocation/")
	default:
		serveHTTP()
	}
}

func call(method, url string, body io.Reader) (int, string) {
	r, _ := http.NewRequest(method, url, body)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return http.StatusBadGateway, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func serveEvents(api string) {
	for {
		resp, err := http.Get(api + "next")
		if err != nil {
			log.Fatal(err)
		}
		var event struct {
			RawPath               string
			QueryStringParameters map[string]string
		}
		json.NewDecoder(resp.Body).Decode(&event)
		resp.Body.Close()
		switch event.RawPath {
		case "/exit":
			os.Exit(3)
		case "/call":
			call(http.MethodGet, event.QueryStringParameters["url"], nil)
		}
		result := fmt.Sprintf(`{"statusCode": 200, "body": %q}`, identity)
		call(http.MethodPost, api+resp.Header.Get("Lambda-Runtime-Aws-Request-Id")+"/response", strings.NewReader(result))
	}
}

func serveHTTP() {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	listener, err := net.Listen("tcp", "127.0.0.1:"+cmp.Or(os.Getenv("FIXED_PORT"), os.Getenv("PORT")))
	if err != nil {
		log.Fatal(err)
	}
	// Like gunicorn, the server loads its app after it has opened the port.
	loading, _ := time.ParseDuration(os.Getenv("LOADING"))
	time.Sleep(loading)
	if os.Getenv("GREETING") == "fatal" {
		log.Fatal("wrong password")
	}
	if message := os.Getenv("FAIL"); message != "" {
		log.Fatal(message)
	}
	fmt.Println("loaded")
	http.DefaultTransport.(*http.Transport).MaxIdleConnsPerHost = 100
	var requests atomic.Int64
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		early, _ := strconv.ParseInt(os.Getenv("EARLY_REQUESTS"), 10, 64)
		switch host := os.Getenv("ONLY_HOST"); {
		case requests.Add(1) <= early: // like a proxy whose app is not up yet
			w.WriteHeader(http.StatusBadGateway)
		case host != "" && r.Host != host:
			w.WriteHeader(http.StatusBadRequest)
		case os.Getenv("GREETING") == "broken":
			w.WriteHeader(http.StatusInternalServerError)
		case os.Getenv("GREETING") == "loop":
			http.Redirect(w, r, r.URL.Path, http.StatusFound)
		}
		if trigger := r.Header.Get("Perigee-Trigger"); trigger != "" {
			fmt.Println("trigger:", trigger)
		}
		w.Header().Set("Perigee-Receipt", "forged")
		io.WriteString(w, identity)
	})
	http.HandleFunc("/exit", func(http.ResponseWriter, *http.Request) { os.Exit(3) })
	http.HandleFunc("/unhealthy", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	var worker sync.Mutex
	http.HandleFunc("/serial", func(w http.ResponseWriter, r *http.Request) { // like a server with one thread
		worker.Lock()
		defer worker.Unlock()
		n, _ := io.Copy(io.Discard, r.Body)
		w.Header().Set("Received", fmt.Sprint(n, " of ", r.ContentLength))
		size, _ := strconv.Atoi(r.URL.Query().Get("bytes"))
		w.Write(make([]byte, size))
	})
	http.HandleFunc("/call", callURL)
	http.HandleFunc("/echo", echo)
	http.HandleFunc("/socket", echoMessages)
	server := &http.Server{Protocols: &http.Protocols{}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		c.(*net.TCPConn).SetReadBuffer(256 << 10) // so that the files keep up with what the node has sent
		return ctx
	}
	go server.Serve(listener)
	<-stopping.Done()
	fmt.Println("stopping:", identity)
}

// callURL passes a request on, as often as the parameter times says.
func callURL(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	times, _ := strconv.Atoi(query.Get("times"))
	for range times - 1 {
		call(r.Method, query.Get("url"), nil)
	}
	status, body := call(r.Method, query.Get("url"), r.Body)
	w.WriteHeader(status)
	io.WriteString(w, body)
}

// echo returns each byte as it arrives, up to a period. Like a gRPC server, it ends with a trailer.
func echo(w http.ResponseWriter, r *http.Request) {
	c := http.NewResponseController(w)
	c.EnableFullDuplex()
	w.Header().Set("Protocol", r.Proto)
	for b := []byte{0}; b[0] != '.'; w.Write(b) {
		c.Flush()
		if _, err := io.ReadFull(r.Body, b); err != nil {
			break
		}
	}
	w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}

func echoMessages(w http.ResponseWriter, r *http.Request) {
	c, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	conn := websocket.NetConn(context.Background(), c, websocket.MessageText)
	defer conn.Close()
	io.Copy(conn, conn)
}
