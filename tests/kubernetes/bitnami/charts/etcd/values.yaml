global:
  members: 3
  image: localhost/etcd:3.5
  stopHook: true
  tokenKey: none
