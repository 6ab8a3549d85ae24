module tigerchat

go 1.27.0

require (
	github.com/coder/websocket v1.8.17
	github.com/golang-jwt/jwt/v5 v5.5.0
	go.etcd.io/bbolt v1.5.1
)

require golang.org/x/sys v0.51.0 // indirect
