prefix: config/shop/
keys:
  db/host: db1
  db/port: "5432"
  greeting: |
    Hello.
    How are you?
