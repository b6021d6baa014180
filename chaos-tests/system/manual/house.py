"""Computers in containers with systemd, and Ann, who types into their terminals."""

import os
import re
import subprocess
import tempfile
import uuid
from contextlib import ExitStack
from pathlib import Path

import pexpect
from pages import TOP, Failed

PASSPHRASE = "walnut ferry cobalt meadow trumpet glacier"
#: The only one that the mail server of the tests takes.
MAIL_PASSWORD = "planted pässword"
#: Bounds each wait, in seconds.
PATIENCE = 300
#: The questions that Ann knows an answer to, in English and Chinese. The first one that fits counts.
QUESTIONS = {
    "kit word": r"(Enter to postpone\):|按回车键推迟）：) ?$",
    "passphrase on targets": r"(on the targets\? |备份目标上的备份吗？)\[y/N\] $",
    "yes": r"\[(Y/n|y/N)\] $",
    "words": r"^(24 (recovery )?words|24 个恢复词|恢复套件上的)[^\n]*[:：] ?$",
    "passphrase": r"^[^\n]*(passphrase|enter it once more|口令|再输入)[^\n]*[:：] ?$",
    "password": r"^[^\n]*([Pp]assword|密码)[^\n]*[:：] ?$",
    "code": r"^(invite code|邀请码)[:：] ?$",
}


def run(*words: str | Path) -> str:
    done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failed(f"{words} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def disk(place: str) -> list[str]:
    """Docker's options for a disk at this place. It lies in memory, where Zoneward can tell one from another."""
    return ["--tmpfs", f"{place}:exec,mode=755,size=100g"]


class House:
    """The containers of one page. They reach each other, and nothing else."""

    def __init__(self, name: str, language: str, stack: ExitStack) -> None:
        """Everything is removed when `stack` closes."""
        self.name = f"zoneward-manual-{os.getpid()}-{name}"
        self.language, self.stack = language, stack
        self.work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="zoneward-manual.")))
        stack.callback(self.call, "remove_containers")
        self.answers = {"yes": "y", "passphrase": PASSPHRASE, "password": MAIL_PASSWORD}
        self.answers |= {"kit word": "", "passphrase on targets": "n"}
        #: The computer whose recovery kit Ann prints when she is asked for its words. Without one, she postpones that.
        self.prints_kit_of: str | None = None

    def answer(self, asked: str, question: str) -> str:
        if asked != "kit word" or not self.prints_kit_of:
            return self.answers[asked]
        kit = self.root(self.prints_kit_of, "cat /var/lib/zoneward/recovery-kit.html")
        words: list[str] = re.findall(r"</span>([a-z]+)</li>", kit)[:24]
        self.answers["words"] = " ".join(words)
        return words[int(re.findall(r"\d+", question)[0]) - 1]

    def call(self, *words: str | Path) -> str:
        """Calls a function of `containers.sh`."""
        script = 'source "$1"; run_name=$2; shift 2; "$@"'
        return run("bash", "-euc", script, "-", TOP / "deploy/tests/package/containers.sh", self.name, *words)

    def root(self, computer: str, script: str) -> str:
        return self.call("on", computer, "bash", "-euo", "pipefail", "-c", script)

    def add(self, computer: str, downloads: list[Path], *docker_options: str) -> None:
        """Boots a computer on which Ann has some files of her own, and these downloads."""
        self.call("new_machine", computer, *disk("/home"), *docker_options)
        # Zoneward takes containers for one device if they share one of these.
        for known_by in ("/etc/machine-id", "/proc/sys/kernel/random/boot_id"):
            own = f"/run/own-{Path(known_by).name}"
            self.root(computer, f"echo {uuid.uuid4().hex} >{own}; mount --bind {own} {known_by}")
        self.root(
            computer,
            f"""useradd --create-home --shell /bin/bash ann; chmod 700 /home/ann
            echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
            cd /home/ann; mkdir Documents
            echo 'written on {computer}' >Documents/letter.txt
            head -c 3000000 /dev/urandom >Documents/photo.jpg""",
        )
        for file in downloads:
            self.call("put", computer, file, "/root/")
            self.root(computer, f"mv /root/{file.name} /home/ann/")
        self.root(computer, "chown -R ann: /home/ann")

    def pid(self, computer: str) -> str:
        return run("docker", "inspect", "--format", "{{.State.Pid}}", f"{self.name}-{computer}")

    def terminal(self, computer: str, script: str) -> "Terminal":
        """Ann logs in and types a script. Its first failing command ends it."""
        login = ["exec", "-it", f"{self.name}-{computer}", "runuser", "--login", "ann", "--session-command"]
        return Terminal(self, [*login, f"export LANG={self.language}; set -eo pipefail\n{script}"])


class Terminal:
    def __init__(self, house: House, docker_arguments: list[str]) -> None:
        self.house = house
        self.process = pexpect.spawn("docker", docker_arguments, encoding="utf-8", dimensions=(50, 200))
        self.raw = ""
        #: The line of the last question that was answered.
        self.answered = -1

    def screen(self) -> str:
        """All lines as a person sees them in the end: without colours, and without overwritten progress."""
        plain = re.sub(r"\x1b(\[[0-9;?]*[A-Za-z]|[78])", "", self.raw)
        return "\n".join(line.rstrip("\r").rsplit("\r", 1)[-1] for line in plain.split("\n"))

    def read(self) -> bool:
        """Reads what comes next, and answers it if it is a question. False at the end."""
        try:
            self.raw += self.process.read_nonblocking(65536, PATIENCE)
        except pexpect.EOF:
            return False
        except pexpect.TIMEOUT:
            raise Failed(f"nothing happens for {PATIENCE} s:\n{self.screen()}") from None
        last = self.screen().rsplit("\n", 1)[-1]
        asked = next((name for name, question in QUESTIONS.items() if re.search(question, last)), None)
        if asked and self.answered != self.raw.count("\n"):
            self.process.sendline(self.house.answer(asked, last))
            self.answered = self.raw.count("\n")
        return True

    def wait_for(self, pattern: str) -> str:
        while not (found := re.search(pattern, self.screen())):
            if not self.read():
                raise Failed(f"{pattern} never came:\n{self.screen()}")
        return found[0]

    def end(self) -> int:
        """The exit code."""
        while self.read():
            pass
        self.process.close()
        return -1 if self.process.exitstatus is None else self.process.exitstatus
