module tigerchat

go 1.26.0

require (
	github.com/coder/websocket v1.8.16
	github.com/golang-jwt/jwt/v5 v5.4.0
	go.etcd.io/bbolt v1.5.1
)

require golang.org/x/sys v0.45.0 // indirect
