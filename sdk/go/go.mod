module tigerchat

go 1.26

require (
	github.com/coder/websocket v1.8.16
	github.com/golang-jwt/jwt/v5 v5.3.1
	go.etcd.io/bbolt v1.4.3
)

require golang.org/x/sys v0.29.0 // indirect
