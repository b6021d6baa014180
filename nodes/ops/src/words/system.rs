//! The operating system's errors in Chinese: those that people meet with disks and networks.

use std::io;

use rustix::io::Errno;

use super::is_han;

const CHINESE: [(Errno, &str); 48] = [
    (Errno::PERM, "不允许此操作"),
    (Errno::NOENT, "没有这个文件或目录"),
    (Errno::INTR, "操作被中断"),
    (Errno::IO, "磁盘或设备读写出错"),
    (Errno::NXIO, "没有这个设备或地址"),
    (Errno::NOEXEC, "不是可以运行的程序"),
    (Errno::BADF, "文件描述符无效"),
    (Errno::AGAIN, "资源暂时不可用"),
    (Errno::NOMEM, "内存不足"),
    (Errno::ACCESS, "权限不足"),
    (Errno::BUSY, "设备或资源正忙"),
    (Errno::EXIST, "文件已存在"),
    (Errno::XDEV, "不能跨文件系统操作"),
    (Errno::NODEV, "没有这个设备"),
    (Errno::NOTDIR, "不是目录"),
    (Errno::ISDIR, "这是一个目录"),
    (Errno::INVAL, "参数无效"),
    (Errno::NFILE, "系统中打开的文件过多"),
    (Errno::MFILE, "打开的文件过多"),
    (Errno::TXTBSY, "程序文件正在使用"),
    (Errno::FBIG, "文件过大"),
    (Errno::NOSPC, "磁盘空间不足"),
    (Errno::ROFS, "文件系统是只读的"),
    (Errno::MLINK, "硬链接过多"),
    (Errno::PIPE, "管道或连接已断开"),
    (Errno::NAMETOOLONG, "文件名过长"),
    (Errno::NOSYS, "系统没有这项功能"),
    (Errno::NOTEMPTY, "目录不是空的"),
    (Errno::LOOP, "符号链接的层数过多"),
    (Errno::ILSEQ, "名称中有无效的字符"),
    (Errno::OPNOTSUPP, "不支持此操作"),
    (Errno::AFNOSUPPORT, "不支持这类地址"),
    (Errno::ADDRINUSE, "地址已被占用"),
    (Errno::ADDRNOTAVAIL, "本机没有这个地址"),
    (Errno::NETDOWN, "网络已断开"),
    (Errno::NETUNREACH, "网络不可达"),
    (Errno::CONNABORTED, "连接已中止"),
    (Errno::CONNRESET, "连接被对方重置"),
    (Errno::NOTCONN, "连接尚未建立或已断开"),
    (Errno::TIMEDOUT, "连接超时"),
    (Errno::CONNREFUSED, "连接被拒绝"),
    (Errno::HOSTDOWN, "对方主机已关机"),
    (Errno::HOSTUNREACH, "无法到达对方主机"),
    (Errno::STALE, "网络文件句柄已失效"),
    (Errno::UCLEAN, "文件系统需要修复"),
    (Errno::NOMEDIUM, "驱动器中没有介质"),
    (Errno::DQUOT, "超出磁盘配额"),
    (Errno::NOKEY, "缺少所需的密钥"),
];

/// Translates each `Permission denied (os error 13)` in a line. The number stays, to search for.
pub(super) fn translate(line: String) -> String {
    if !line.contains(" (os error ") {
        return line;
    }
    CHINESE.iter().fold(line, |line, (errno, chinese)| {
        let mut pieces = line.split(&io::Error::from(*errno).to_string()).map(str::to_owned).collect::<Vec<_>>();
        // The spaces that parted the English from Chinese characters go with it.
        for i in 1..pieces.len() {
            if pieces[i - 1].strip_suffix(' ').is_some_and(|before| before.ends_with(is_han)) {
                pieces[i - 1].pop();
            }
            if pieces[i].strip_prefix(' ').is_some_and(|after| after.starts_with(is_han)) {
                pieces[i].remove(0);
            }
        }
        pieces.join(&format!("{chinese}（系统错误 {}）", errno.raw_os_error()))
    })
}
