"""Lines for the tests of the built-in masks. All of them are invented, and so are their secrets.

In LEAKS, each part between « and » must be masked, and everything else must stay.
"""

import re
from base64 import b64encode

MASK = "*masked-v1*"
SECRET = re.compile("«(.*?)»", re.DOTALL)

# The tokens are put together here, so that no scanner of repositories takes them for real ones.
RANDOM = "k3Jd8sLq0ZpX7vTn2BwY5mRc9HgF4aUe6iOx"
JWT = "ey" + "JhbGciOiJIUzI1NiJ9.ey" + "JzdWIiOiI0MiJ9." + RANDOM
KEY_LINES = [
    "MIIEvQIBADANBgkqhkiG9w0BAQEFAASC" + RANDOM[:32],
    RANDOM[4:] + "Qm9vdHN0cmFw+2tleS/mb3JUZXN0czAx",
    "Zk3P0aQ7",
]
BEGIN, END = (f"-----{word} RSA PRIVATE KEY-----" for word in ("BEGIN", "END"))

LEAKS = [
    # Names
    "login failed user=ada password=«hunter2» ip=10.0.0.1",
    "env DB_PASSWORD=«letmein» PGPASSWORD=«Tr0ub4dor&3» HOME=/root",
    "POSTGRES_PASSWORD=«password» JWT_SECRET=«changeme»",
    "starting with spring.datasource.password=«s3cret» -Djavax.net.ssl.keyStorePassword=«changeit»",
    "Server=db;Database=shop;User Id=sa;Password=«Pa55w0rd!»;Trusted Connection=no",
    "DRIVER={ODBC};UID=sa;PWD={«s3cr3t»};",
    "config {'user': 'ada', 'password': '«correct horse»', 'port': 5432}",
    "<QueryDict: {'username': ['ada'], 'password1': ['«hunter2»']}>",
    'Parameters: {"user"=>{"email"=>"a@b.example", "password_confirmation"=>"«hunter2»"}}',
    'request body {"user":{"name":"ada","newPassword":"«hunter2»"},"remember":true}',
    r'got body="{\"apiKey\":\"«abcdef»\",\"n\":1}"',
    "loaded {User:ada Password:«hunter2» Port:5432}",
    "Settings(user=ada, password=«hunter2», port=5432)",
    "settings: password: «letmein»",
    "Using generated security password: «8e557245-73e2-4286-969a-ff57fe326336»",
    "connecting, user: ada, pass: «hunter2»",
    "    [password] => «hunter2»",
    'const apiKey: string = "«hunter2»";',
    "const password = process.env.DB_PASSWORD || '«hunter2»';",
    'const API_KEY = import.meta.env.VITE_KEY ?? "«hunter2»";',
    "<login><user>ada</user><db.password>«a b c»</db.password></login>",
    '[{"name":"SMTP_PASS","value":"«hunter2»"},{"name":"PORT","value":"25"}]',
    "refused grant_type=client_credentials&client_id=shop&client_secret=«Tr0ub4dor9x»&scope=read",
    f"GET /v1/items?page=2&access_token=«{RANDOM}» HTTP/1.1",
    f"GET /in?next=%2Fx%3Ftoken%3D«{RANDOM}»%26n%3D1",
    f"rejected X-Api-Key: «{RANDOM}» from 10.0.0.1",
    f"invalid API key: «{RANDOM}»",
    f"aws_secret_access_key = «{RANDOM}/K7+b»",
    f"AccountName=shop;AccountKey=«{RANDOM}»;EndpointSuffix=core.example",
    f"csrfToken=«{RANDOM}» secret=«{RANDOM[:12]}»",
    f"\x1b[36mtoken\x1b[0m=«{RANDOM}»",
    "charge with cvv=«123» otp: «481516»",
    "tried password=«Pa(ss)word» and DB_PASSWORD=«x»",
    '{"token":null,"Cookie":["REDACTED"],"password":["","«hunter2»"],"api":{"key":"«abcdef»"}}',
    f"AWS_SECRET_ACCESS_KEY=«/{RANDOM}» DB_PASSWORD=«p(ssW0rd9» password=«[abc123» pwd=«<abc123»",
    f'{{"signing":{{"id":7,"key":"«{RANDOM}»"}}}}',
    # URLs
    "cannot connect to postgresql://shop:«Tr0ub4dor9x»@db:5432/shop?sslmode=require",
    "no cache at redis://:«letmein»@cache:6379/0",
    "amqp://guest:«guest»@mq and mongodb+srv://a:«p@ss%2Fw0rd»@c.example/db",
    r'{"dsn":"mysql:\/\/shop:«s3cret»@db\/shop"}',
    "dial shop:«s3cret»@tcp(db:3306)/shop failed",
    "jdbc:oracle:thin:scott/«tiger»@db:1521/orcl",
    f"fatal: unable to access 'https://«{RANDOM}»@git.example/shop.git/'",
    f"GET https://b.s3.example/a.pdf?X-Amz-Expires=300&X-Amz-Signature=«{'5d67' * 16}» failed",
    f"GET https://a.blob.example/a?sv=2022-11-02&sp=r&sig=«{RANDOM}%2B%3D» failed",
    f"GET /callback?code=«{RANDOM}»&state=7 HTTP/1.1",
    f"POST https://hooks.slack.com/services/T0A1/B0B2/«{RANDOM[:24]}» gave 404",
    "connect postgres://app:«p@ss/w0rd#77x»@db/app, not http://a:«b2»@host/@ada or http://a:«b2»@host/x?to=a@b.example",
    # Command lines and SQL
    f"+ aws configure set aws_secret_access_key «{RANDOM}»",
    "#0 Connector.php(70): PDO->__construct('mysql:host=db;d...', 'forge', '«blueSky4821»', Array)",
    "COMMAND=/usr/bin/mysqldump -u root -p«hunter2» shop",
    "Command '['mysql', '-h', 'db', '-p«hunter2»', 'shop']' returned 1",
    'exec ["mysql","-uroot","-p«hunter2»"] failed',
    "run app --db.password «hunter2» --api-key=«abcdef» --verbose",
    "['restic', '--password', '«hunter2»']",
    "sshpass -p '«two words»' ssh -p 2222 host",
    "curl -s -u admin:«hunter2» https://ci.example",
    "redis-cli -h cache -a «hunter2» ping",
    "docker login -u ci -p «hunter2» registry.example",
    "keytool -list -storepass «changeit» -keystore a.jks",
    "sh -c echo 'ada:«hunter2»' | chpasswd",
    "openssl rsa -passin pass:«hunter2» -in a.pem",
    "STATEMENT:  ALTER USER shop WITH PASSWORD '«it''s me»';",
    "CREATE USER 'shop'@'%' IDENTIFIED BY '«hunter2»'",
    '[0 127.0.0.1:5000] "AUTH" "default" "«hunter2»"',
    "mysql -h mysql -p«letmein» && sh -c mysql -p«letmein» && docker exec -i mysql /bin/mysql -uroot -p«letmein»",
    "sudo -E mysql -p«hunter2» shop; bash -lc mongo admin -u root -p «hunter3»",
    "sshpass -v -p«hunter2» scp -p a.txt host:",
    "sshpass -P passphrase -p «hunter2» ssh host; sshpass -P 'Enter key' -p «hunter3» ssh host",
    "echo '«hunter2»' | sudo -S id; echo «hunter3» | docker login -u ci --password-stdin",
    "htpasswd -bc users.db ada «hunter2» && htpasswd -nb ada «hunter3» && rabbitmqctl add_user shop «hunter4»",
    "zip -r -P «hunter2» a.zip docs; 7z a a.7z -p«hunter3» docs; sqlplus -S scott/«tiger4»@orcl",
    f"vault login «s.{RANDOM}»",
    "ConvertTo-SecureString '«hunter2»' -AsPlainText",
    "SET PASSWORD FOR 'shop'@'%' = '«hunter2»'",
    "requests.get(url, auth=('ada', '«hunter2»'))",
    # Sentences
    "the password of user ada was changed to «hunter2»",
    "CONFIG SET requirepass «hunter2»",
    "signing in with credentials ada:«hunter2»",
    "the verification code for ada is «481516»",
    "sent AUTH PLAIN «AGFkYQBodW50ZXIy»",
    f"using API key «{'5d67' * 8}» and a reset token for ada: «{RANDOM}»",
    "login as ada with password «hunter2» failed",
    "A temporary password is generated for root@localhost: «kq3;Zp!u7w»",
    "Temporary password for ada: «48151623»",
    "Initial admin password for user admin is: «blue-horse-lamp»",
    f"rejected token «{RANDOM}» of ada",
    # Headers
    f"Authorization: Bearer «{RANDOM}» from 10.0.0.1",
    "headers map[Accept:[*/*] Authorization:[Basic «YWRhOmh1bnRlcjI»=]]",
    f"{{'Authorization': 'Token «{RANDOM}»', 'Host': 'shop'}}",
    f"curl -H 'Authorization: Bearer «{RANDOM}»' https://a.example",
    f"Authorization: AWS4-HMAC-SHA256 SignedHeaders=host, Signature=«{'5d67' * 16}»",
    'out >> "Proxy-Authorization: Basic «YWRhOmh1bnRlcjIy»[\\r][\\n]"',
    f"upstream refused Bearer «{RANDOM}»",
    "bad header Cookie: sessionid=«Tr0ub4dor9x»",
    f"Cookie: theme=dark; sid=«{RANDOM}»; lang=en-GB",
    f"Set-Cookie: auth=«{RANDOM}»; Path=/; Expires=Wed, 21 Oct 2026 07:28:00 GMT; HttpOnly",
    f'{{"headers":{{"cookie":"a=1; connect.sid=«s%3A{RANDOM}»"}},"cookies":{{"x":"«{RANDOM}»","lang":"en"}}}}',
    f"GET /cart;jsessionid=«{RANDOM}» HTTP/1.1",
    # Keys and the tokens of services
    f"cannot verify «{JWT}»: expired",
    f"cannot parse {BEGIN}\n«{chr(10).join(KEY_LINES)}»\n{END}\nat line 1",
    rf'{{"private_key_id":"7","pem":"{BEGIN}\n«{KEY_LINES[0]}\n{KEY_LINES[1]}»\n{END}\n"}}',
    f"user: client-key-data: «{b64encode(f'{BEGIN} {RANDOM}'.encode()).decode().rstrip('=')}»",
    f"clone with «ghp_{RANDOM}» and «glpat-{RANDOM[:20]}»",
    f"Invalid key provided: «sk_live_{RANDOM}», «sk-proj-{RANDOM}», «xoxb-12-34-{RANDOM}»",
    f"maps said no to «AIza{RANDOM[:35]}» of «AKIA{RANDOM[:16].upper()}»",
    f"POST https://api.telegram.org/bot123456789:«AA{RANDOM[:33]}»/sendMessage",
    # Cards
    "declined card «4111111111111111» for order 4532015112830366",
    "customer typed «5555 5555 5555 4444» into the search",
    "refused card=«4111111111111111», refund card «4111 1111 1111 1111» 1227 of account card=«4242424242424242»",
    "charge failed for «378282246310005»",
    '{"card":{"number":"«4242424242424242»","exp_month":12}}',
]

HARMLESS = [
    "usage tokens=512 max_tokens=4096 token=512 token_type=Bearer prompt_tokens: 31",
    "TTY=pts/0 ; PWD=/home/app ; USER=root ; OLDPWD=/Users/Ada",
    'FATAL:  password authentication failed for user "shop"',
    "Failed password for invalid user admin2 from 10.0.0.1 port 22 ssh2",
    "Access denied for user 'shop'@'db' (using password: YES)",
    "pam_unix(passwd:chauthtok): password changed for ada",
    "status installed passwd:amd64 1:4.13+dfsg1-1",
    "Upgrade: base-passwd:arm64 (3.6.1, 3.6.2)",
    "cannot reset password: user not found",
    "failed to change password: deadline",
    "reset password: ada123",
    "cannot refresh token: timeout",
    "ERROR POST /oauth/token: 502 Bad Gateway",
    "ERROR PasswordResetService: cannot reach the mail server",
    "InvalidPasswordException: too short",
    "failed to get api key: x509: certificate has expired",
    'password=null token= secret="" pwd=*** passwd=[FILTERED] api_key=<redacted> db_password=${DB_PASSWORD}',
    "password_file=/run/secrets/db password=/run/secrets/db password_min_length=12 has_password=true",
    'UPDATE users SET password = $1, token = ? WHERE "password" = :password',
    '{"password":["This field is required."],"token":{"expires_in":3600,"aud":"billing"}}',
    '  File "db.py", line 3, in open\n    db = connect(user=user, password=password)\n    token = request.headers["x"]',
    "self.login(password=settings.DB_PASSWORD, secret=get_secret())",
    'secret "db-credentials" not found; secret=default/tls-cert-2024 token=default-token-x7k2p',
    f"GET /items?pageToken={RANDOM}&next_token={RANDOM}&key=reports/2026.csv&code=404",
    "token=android.os.BinderProxy@3a4f5c1b sessionid:0x14ed93111f20005 session_id=8e557245-73e2",
    f'[["encrypted_password", "$2a$04${RANDOM}"]] password_hash={RANDOM}',
    "450 4.7.1 <mail.example.pw>: Helo command rejected; helo=<a.pw> from mx.example.pw: refused; use <password> here",
    "CREATE TABLE users (name VARCHAR(64) NOT NULL, password VARCHAR(64) NOT NULL)",
    "[TRACE] vertex \"var.secret_key\": visit complete; management_user_pass = '[UNDEF]'",
    "docker login reg; docker run -p 8080:80 nginx; mysql -u root shop --port 3306; mkdir -pv /x",
    "tests: pass=1500 fail=2 MAX_TOKEN=4096 PWD=/Users pwd=C:/work token=<nil> password=<not set>",
    "gift card 4111111111111111, sim 4111 1111 1111 1111 1111",
    "--- PASS: TestLogin2 (0.00s)",
    "tests pass=12 fail=0 bypass=always proxy_pass=backend1 pin=13",
    "trace_id=4bf92f3577b34da6a3ce929d0e0e4736 commit=9fceb02d0ae598e95dc970b74767f19372d61af8",
    f"pulled docker://nginx:1.25@sha256:{'5d67' * 16} cache_key={RANDOM} public_key={RANDOM}",
    "Accepted publickey for ada: RSA SHA256:nThbg6kXUpJWGl7E1IGOCspRomTxdCARLviKw6E5SY8",
    "GET http://shop:8080/@ada and http://shop:8080?mail=a@b.example via ssh://git@git.example:22/a",
    "order 4532015112830366 paid by card",
    "payment 4532015112830366 failed; tracking number 4111 1111 1111 1111",
    "card_id=4532015112830366 span=4111111111111111 ratio=0.4111111111111111",
    "card 4111111111111112 and blk_-4111111111111111",
    "Authorization: denied for ada; authorization=required; Bearer token missing; Basic authentication failed",
    "Cookie: theme=dark; consent=1; _ga=GA1.2.924314812.1497178966",
    "mysql -u root -p shop; mkdir -p /srv/a; ssh -p 2222 host; curl -u ada https://a.example",
    "-----BEGIN CERTIFICATE-----\n" + KEY_LINES[0],
    f"certificate-authority-data: {b64encode(f'-----BEGIN CERTIFICATE----- {RANDOM}'.encode()).decode()}",
    "installed sk-learn task-1234567890123456789012345678901234 npm_config_cache=/tmp",
]

# These speak of secrets, and have an ordinary value where a secret might stand.
ORDINARY = [
    # Working directories and switches
    "sudo[7]: bob : TTY=pts/1 ; PWD=/vol2/dump2025 ; USER=root ; COMMAND=/bin/rm -r /vol2/dump2025/tmp",
    f"sudo[7]: bob : PWD=/k3s/{'5d67' * 10} ; USER=root ; COMMAND=/usr/sbin/adduser --disabled-password runner01",
    "pg_restore --no-password billing_2025; ansible-playbook --ask-vault-pass deploy; wp reset-password user01",
    "WARNING! Using --password via the CLI is insecure. The --password option is deprecated: use --password or a file",
    # Options of other programs
    "docker run --name mongo -p 27018 mongo:6; docker run -d mongo -p 127.0.0.1:27018:27017",
    "find /var/lib/mysql -mtime 7 -print; journalctl -u mariadb -perr; sshpass -e ssh -p 2200 host",
    "docker run curlimages/curl -u 1000:1000",
    # The names of secrets, files and variables
    'secret "ec2-keys" not found; secret "wildcard2025" not found; cookie "_oauth2_proxy" not present',
    'secret "runner-5d675d675d675d67" not found; credentials "8e557245-73e2-4286-969a-ff57fe326336" not found',
    'msg=synced secret=k8s-system/grafana-5f7b8c9d4k auth=oauth2-proxy credentials="ec2-instance-profile"',
    "ssh-add --private-key id_ed25519 --from-file=password=pw.txt -password env:STORE registry-password: CI_PASSWORD",
    "mysql -p$DB_PASS2; login --password %PASSWORD% --token=$token1; Authorization: Bearer YOUR_TOKEN",
    # Loggers, paths, images and packages
    "WARNING:shop.token:8e557245-73e2-4286-969a-ff57fe326336 renewed",
    f"INFO auth: job-7c1d9e2f signed in; INFO auth: {'5d67' * 8} signed out",
    "/etc/passwd:ada:x:1000; pulled acme/self-service-password:latest; docker run -v $PWD:/go1 node",
    'resolved "generate-password": "^1.7.0", django-password==1.2.3 and java-jwt:4.4.0-rc1',
    # Counters and settings
    '{"msg":"suite ended","pass":2310,"results":{"pass":98.5},"fail":1}',
    '{"msg":"sign-ins","wrong_password":4021,"update_password":"always","amr":["pwd","mfa"]}',
    "msg=totals pass=2310 failed_password=4021",
    # Prompts, progress and test results
    'read -p "Password: " reply; sudo -p "password:" -u root id',
    'setup failed for volume "db-password" : couldn\'t read it; volume "api-key" : secret "api-key" not found',
    "aws_ssm_parameter.db_password: Creating...",
    "+ master_password = (known after apply)",
    "[ERROR] LoginTest.testPassword:1042 failed",
    "failed to reset password for ada: HTTP403",
]
HARMLESS += ORDINARY


def sent(leak):
    return SECRET.sub(r"\1", leak)


def masked(leak):
    return SECRET.sub(MASK, leak)
